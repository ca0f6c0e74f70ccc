//! Groups the subcommands in a help text by job. clap has headings only for arguments.

use std::fmt::Write as _;

use clap::Command;

/// The width at which help texts wrap.
const MAX_WIDTH: usize = 100;

#[derive(Clone, Copy, Debug)]
pub struct CommandGroup {
    pub job: &'static str,
    pub commands: &'static [&'static str],
}

/// Lists the subcommands under their groups. A subcommand without a group is listed last, so none can be forgotten.
pub fn with_groups(command: Command, groups: &[CommandGroup]) -> Command {
    let mut ungrouped: Vec<&Command> = command.get_subcommands().collect();
    let mut sections = Vec::new();
    for group in groups {
        let members = group
            .commands
            .iter()
            .filter_map(|name| command.find_subcommand(name));
        sections.push((group.job, list(members)));
        ungrouped.retain(|subcommand| !group.commands.contains(&subcommand.get_name()));
    }
    sections.push(("Other", list(ungrouped)));

    let heading = command.get_styles().get_header();
    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n\n".to_owned();
    for (job, list) in sections {
        // Writing to a string does not fail.
        let _ = writeln!(template, "{heading}{job} Commands:{heading:#}\n{list}");
    }
    let _ = write!(
        template,
        "{heading}Options:{heading:#}\n{{options}}{{after-help}}"
    );

    command.help_template(template)
}

/// Renders the names and summaries in the given order.
fn list<'a>(subcommands: impl IntoIterator<Item = &'a Command>) -> String {
    let ordered = subcommands
        .into_iter()
        .enumerate()
        .map(|(position, subcommand)| subcommand.clone().display_order(position));

    let mut parent = Command::new("group")
        .subcommands(ordered)
        .disable_help_subcommand(true)
        .max_term_width(MAX_WIDTH)
        .help_template("{subcommands}");
    parent.render_help().ansi().to_string()
}
