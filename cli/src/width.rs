//! Width of the terminal, and text that must fit into it. A pipe has no width: its reader gets every column.

use std::io::{self, IsTerminal as _};

use unicode_width::UnicodeWidthStr as _;

/// Smallest width to which text is fitted. On a narrower terminal that would not help.
const LEAST: usize = 40;

/// Width of the terminal on standard output; `None` if it is not a terminal.
pub(crate) fn columns() -> Option<usize> {
    let out = io::stdout();
    if !out.is_terminal() {
        return None;
    }
    let size = rustix::termios::tcgetwinsize(out).ok()?;
    Some(usize::from(size.ws_col)).filter(|columns| *columns > 0).map(|columns| columns.max(LEAST))
}

/// Returns whether every line fits. Without a width, every line does.
pub(crate) fn fits(text: &str, columns: Option<usize>) -> bool {
    columns.is_none_or(|columns| text.lines().all(|line| line.width() <= columns))
}

/// Breaks long lines at spaces and indents the continuation. A word longer than a line stays whole, because
/// it may be a path that a user wants to copy.
pub(crate) fn fitted(text: &str, columns: Option<usize>, indent: usize) -> String {
    let Some(columns) = columns else { return text.to_owned() };
    let mut fitted = String::new();
    for line in text.split_inclusive('\n') {
        if line.trim_end_matches('\n').width() <= columns {
            fitted.push_str(line);
            continue;
        }
        let lead: String = line.chars().take_while(|character| *character == ' ').collect();
        let mut used = lead.len();
        fitted.push_str(&lead);
        for (at, word) in line.split_whitespace().enumerate() {
            let length = word.width();
            if at > 0 && used + 1 + length > columns {
                fitted.push('\n');
                fitted.push_str(&" ".repeat(indent));
                used = indent;
            } else if at > 0 {
                fitted.push(' ');
                used += 1;
            }
            fitted.push_str(word);
            used += length;
        }
        if line.ends_with('\n') {
            fitted.push('\n');
        }
    }
    fitted
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_lines_are_broken_at_spaces_and_short_ones_are_left_alone() {
        let text = "a  b\n  one two three\n";
        assert_eq!(fitted(text, None, 4), text);
        assert_eq!(fitted(text, Some(80), 4), text);
        assert_eq!(fitted(text, Some(9), 4), "a  b\n  one two\n    three\n");
        assert_eq!(fitted("averylongword b", Some(5), 2), "averylongword\n  b");
        assert_eq!(fitted("東京 大阪", Some(8), 0), "東京\n大阪");
        assert!(fits(text, Some(15)) && !fits(text, Some(14)) && fits(text, None));
    }
}
