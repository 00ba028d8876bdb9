//! Rules that rewrite the name in a certificate, in the form of Kafka's `ssl.principal.mapping.rules`. Pure.

use regex_lite::Regex;

const FORM: &str = "each mapping rule is DEFAULT or RULE:PATTERN/REPLACEMENT/, perhaps followed by L or U";

/// A list of rules. The first one that matches a whole name applies.
#[derive(Debug)]
pub struct MappingRules(Vec<Rule>);

#[derive(Debug)]
enum Rule {
    Keep,
    Rewrite { whole: Regex, pattern: Regex, replacement: String, case: fn(&str) -> String },
}

impl MappingRules {
    /// Reads rules with commas between them. An empty text keeps every name.
    ///
    /// # Errors
    /// The mistake, for people.
    pub fn parse(text: &str) -> Result<Self, String> {
        let (mut rest, mut rules) = (text.trim(), Vec::new());
        while !rest.is_empty() {
            rules.push(take_rule(&mut rest)?);
            rest = match rest.trim_start() {
                "" => "",
                more => more.strip_prefix(',').ok_or(FORM)?.trim_start(),
            };
        }
        Ok(Self(if rules.is_empty() { vec![Rule::Keep] } else { rules }))
    }

    /// `None` if no rule matches.
    pub fn apply(&self, name: &str) -> Option<String> {
        self.0.iter().find_map(|rule| match rule {
            Rule::Keep => Some(name.to_owned()),
            Rule::Rewrite { whole, pattern, replacement, case } => {
                whole.is_match(name).then(|| case(&pattern.replace_all(name, replacement)))
            }
        })
    }
}

fn take_rule(text: &mut &str) -> Result<Rule, String> {
    if let Some(rest) = text.strip_prefix("DEFAULT") {
        *text = rest;
        return Ok(Rule::Keep);
    }
    let (source, rest) = text.strip_prefix("RULE:").and_then(until_slash).ok_or(FORM)?;
    let (replacement, rest) = until_slash(rest).ok_or(FORM)?;
    let case = match rest.chars().next() {
        Some('L') => str::to_lowercase,
        Some('U') => str::to_uppercase,
        _ => str::to_owned,
    };
    *text = rest.strip_prefix(['L', 'U']).unwrap_or(rest);
    let compile = |text: &str| {
        Regex::new(text).map_err(|error| format!("the pattern '{source}' is not supported: {error}"))
    };
    let (pattern, whole) = (compile(source)?, compile(&format!(r"\A(?:{source})\z"))?);
    let replacement = translated(replacement, pattern.captures_len())?;
    Ok(Rule::Rewrite { whole, pattern, replacement, case })
}

/// Splits at the first slash that no backslash escapes.
fn until_slash(text: &str) -> Option<(&str, &str)> {
    let mut is_escaped = false;
    text.split_once(|letter| {
        let ends = letter == '/' && !is_escaped;
        is_escaped = letter == '\\' && !is_escaped;
        ends
    })
}

/// Translates a replacement of Java. A reference to nothing is refused, because it would give many certificates one name.
fn translated(java: &str, groups: usize) -> Result<String, String> {
    let (mut letters, mut ours) = (java.chars().peekable(), String::new());
    while let Some(letter) = letters.next() {
        match letter {
            '\\' => ours.extend(letters.next().map(|escaped| escaped.to_string().replace('$', "$$"))),
            '$' => {
                let mut number = String::new();
                let is_group = |number: String| number.parse::<usize>().is_ok_and(|number| number < groups);
                while let Some(digit) = letters.next_if(|next| is_group(format!("{number}{next}"))) {
                    number.push(digit);
                }
                if number.is_empty() {
                    return Err(format!(
                        "in '{java}', a $ must stand before the number of a group of the pattern"
                    ));
                }
                ours.push_str(&format!("${{{number}}}"));
            }
            plain => ours.push(plain),
        }
    }
    Ok(ours)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_rule_that_matches_the_whole_name_rewrites_it() {
        let rules = r"RULE:^CN=(.*?),OU=Apps.*$/$1/, RULE:^CN=([^,]*),OU=(\w{1,4})$/$1_at_$2/L,
            RULE:spiffe:\/\/a\/(.+)/\$$10/U, RULE:CN=x/part/";
        for (name, expected) in [
            ("CN=Billing,OU=Apps,O=A", Some("Billing")),
            ("CN=Ann,OU=Prod", Some("ann_at_prod")),
            ("spiffe://a/b/c", Some("$B/C0")),
            ("CN=x,O=A", None),
        ] {
            assert_eq!(MappingRules::parse(rules).unwrap().apply(name).as_deref(), expected);
            let with_default = MappingRules::parse(&format!("{rules},DEFAULT")).unwrap();
            assert_eq!(with_default.apply(name).as_deref(), expected.or(Some(name)));
        }
        for bad in ["RULE:a/b", "RULE:(/b/", "RULE:(a)/$2/", "RULE:a/b/X", "DEFAULTS", "RULE:(?=a)/b/", ","] {
            assert!(MappingRules::parse(bad).is_err(), "{bad}");
        }
    }
}
