//! A flag for each [topic setting](plimsoll_proto::settings), for `topic create` and `topic alter`.

use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser as _, ValueParser};
use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches};
use plimsoll_advice::{given, settings};
use plimsoll_client::AlterTopicRequest;
use plimsoll_proto::settings::{Choice, Kind, TopicSetting, Zero, named_groups};

use crate::exit::{Code, Failure};

/// The settings that are given as flags. `IS_NEW` is true for a topic that is created.
#[derive(Debug, Default)]
pub(crate) struct SettingArgs<const IS_NEW: bool>(pub(crate) AlterTopicRequest);

/// `--wait-for-groups`. It is no row of the table, and has no default in the cluster.
#[derive(Debug, Default, Args)]
pub(crate) struct GroupsArg {
    /// Keeps unread records for these groups only, even before their first run; turns --at-limit keep-unread on ['' for none]
    #[arg(long, value_name = "GROUP,...", value_parser = groups)]
    wait_for_groups: Option<String>,
}

fn groups(text: &str) -> Result<String, String> {
    let values = named_groups::SETTING.values;
    values.normal(text).ok_or_else(|| format!("give {}", values.in_words()))
}

impl GroupsArg {
    pub(crate) fn names(&self) -> &str {
        self.wait_for_groups.as_deref().unwrap_or_default()
    }

    /// Adds the groups to the other settings.
    pub(crate) fn with(&self, settings: &AlterTopicRequest) -> Result<AlterTopicRequest, Failure> {
        let mut request =
            AlterTopicRequest { wait_for_groups: self.wait_for_groups.clone(), ..settings.clone() };
        if !self.names().is_empty() && !*request.keeps_unread.get_or_insert(true) {
            return Err(Failure::new(
                Code::Usage,
                "--wait-for-groups does not go together with --at-limit delete",
            ));
        }
        Ok(request)
    }
}

/// Parses the value of a setting's flag.
pub(crate) fn parser(setting: &'static TopicSetting) -> ValueParser {
    let Kind::Choice(choices) = setting.kind else {
        return ValueParser::new(move |text: &str| settings::parse(setting, text));
    };
    let possible = |choice: &Choice| {
        PossibleValue::new(choice.name).alias(settings::other_order(choice.name)).help(choice.about)
    };
    PossibleValuesParser::new(choices.iter().map(possible))
        .try_map(move |name| settings::parse(setting, &name))
        .into()
}

/// The help text of a setting's flag, with examples of values.
pub(crate) fn help(setting: &TopicSetting, is_new: bool) -> String {
    let values = match setting.kind {
        Kind::Time(Zero::NoLimit) => " [such as 7d, or forever]",
        Kind::Size(Zero::NoLimit) => " [such as 10GiB, or forever]",
        Kind::Time(Zero::Off) if !is_new => " [0s for none]",
        Kind::Size(Zero::NodeChooses) if !is_new => " [0 for the node's default]",
        _ => "",
    };
    let mut help = setting.about.replace('`', "") + values;
    if let Some((_, range)) = setting.range {
        help += &format!(" [{range}]");
    }
    if is_new && setting.kind != Kind::Switch {
        help += &format!(" [default: {}]", settings::default(setting));
    }
    help
}

fn argument(flag: &'static str, setting: &'static TopicSetting, is_new: bool) -> Arg {
    let argument = Arg::new(setting.field).long(flag).help(help(setting, is_new));
    let name = match setting.kind {
        Kind::Switch => return argument.action(ArgAction::SetTrue),
        Kind::Count => "NUMBER",
        Kind::Time(_) => "TIME",
        Kind::Size(_) => "SIZE",
        Kind::Ratio => "RATIO",
        Kind::Choice(_) => "CHOICE",
    };
    match setting.kind {
        // A new topic gets the node's default without the flag, so 0 is a mistake.
        Kind::Size(Zero::NodeChooses) if is_new => {
            argument.value_name(name).value_parser(|text: &str| given::size(text).map(|size| size.0))
        }
        _ => argument.value_name(name).value_parser(parser(setting)),
    }
}

impl<const IS_NEW: bool> Args for SettingArgs<IS_NEW> {
    fn augment_args(command: Command) -> Command {
        command.args(settings::with_flags().map(|(flag, setting)| argument(flag, setting, IS_NEW)))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl<const IS_NEW: bool> FromArgMatches for SettingArgs<IS_NEW> {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut request = AlterTopicRequest::default();
        for (_, setting) in settings::with_flags() {
            let value = match setting.kind {
                Kind::Switch => matches.get_flag(setting.field).then_some(1),
                _ => matches.get_one::<u64>(setting.field).copied(),
            };
            if let Some(value) = value {
                setting.request(&mut request, value);
            }
        }
        Ok(Self(request))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use plimsoll_proto::settings::ALL;

    use super::*;

    fn row(setting: &TopicSetting) -> Option<String> {
        let code = |text: Option<String>| text.map_or("-".to_owned(), |text| format!("`{text}`"));
        let flag = code(setting.flag.map(|flag| format!("--{flag}")));
        let mut kafka = code(setting.kafka.map(|kafka| kafka.name.to_owned()));
        kafka.extend(setting.kafka_default.map(|name| format!(" (`{name}`)")));
        let mut about = format!("{}.", setting.about);
        if let Kind::Choice(choices) = setting.kind {
            let names: Vec<String> = choices.iter().map(|choice| format!("`{}`", choice.name)).collect();
            about += &format!(" One of {}.", names.join(", "));
        }
        about.extend(setting.range.as_ref().map(|(_, range)| format!(" From {range}.")));
        about.extend(setting.page.map(|page| format!(" [More]({page})")));
        let default = match (setting.flag, setting.kafka.and_then(|kafka| kafka.default)) {
            (None, Some(default)) if setting.kind == Kind::Switch => default.to_owned(),
            _ => settings::default(setting),
        };
        let row = format!("| {flag} | {kafka} | {default} | {about} |\n");
        (setting.flag.is_some() || setting.kafka.is_some()).then_some(row)
    }

    #[test]
    fn the_manual_has_a_row_for_each_setting() {
        let rows: String = ALL.iter().filter_map(|setting| row(setting)).collect();
        let table = format!(
            "| flag | Kafka's name (of the cluster's default) | default | meaning |\n|---|---|---|---|\n{rows}"
        );
        crate::pages::assert_tables("reference/topics.md", "settings", &[("a topic", table)]);
    }
}
