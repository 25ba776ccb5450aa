//! Takes commands from the pages of the manual, and runs them.

use troop_tests::{
    node::Node,
    program::{self, Finished},
};

/// A section of a page, from its heading to the next heading of any level.
pub struct Section(&'static str);

/// A command of the manual, without the leading `troop`.
#[derive(Clone, Debug)]
pub struct Command(Vec<String>);

impl Section {
    #[track_caller]
    pub fn of(page: &'static str, heading: &str) -> Section {
        let (_, text) = page
            .split_once(&format!("# {heading}\n"))
            .unwrap_or_else(|| panic!("no section {heading:?}"));
        Section(text.split("\n##").next().unwrap_or_default())
    }

    /// The `troop` commands in the code blocks, in order. The section must have exactly `N` of them.
    #[track_caller]
    pub fn commands<const N: usize>(&self) -> [Command; N] {
        let commands = self.all_commands();
        commands
            .try_into()
            .unwrap_or_else(|commands| panic!("not {N} commands: {commands:?}"))
    }

    pub fn all_commands(&self) -> Vec<Command> {
        let blocks = self.0.split("```sh").skip(1);
        let lines = blocks.flat_map(|block| block.split("```").next().unwrap_or_default().lines());
        lines.filter_map(Command::parse).collect()
    }

    /// The first command in the running text that starts with these words.
    #[track_caller]
    pub fn mentioned(&self, start: &str) -> Command {
        let mut spans = self.0.split('`').filter_map(|span| span.strip_prefix("troop "));
        let found = spans.find(|span| span.starts_with(start));
        let found = found.unwrap_or_else(|| panic!("no `troop {start}` in {}", self.0));
        Command(found.split_whitespace().map(str::to_owned).collect())
    }
}

impl Command {
    fn parse(line: &str) -> Option<Command> {
        let line = line.strip_prefix("troop ")?;
        let words = line.split_whitespace().take_while(|word| *word != "||");
        Some(Command(words.map(str::to_owned).collect()))
    }

    pub fn words(&self) -> Vec<&str> {
        self.0.iter().map(String::as_str).collect()
    }

    /// Fills in a placeholder, such as `NAME`, or replaces the name of a file.
    pub fn with(&self, written: &str, value: &str) -> Command {
        let fill_in = |word: &String| if word == written { value } else { word }.to_owned();
        Command(self.0.iter().map(fill_in).collect())
    }

    /// Runs the command against a node, in that node's data directory.
    #[track_caller]
    pub fn at(&self, node: &Node) -> Finished {
        let mut program = program::command();
        program
            .current_dir(node.data_dir())
            .env("TROOP_ADMIN", node.addresses().admin.to_string())
            .args(&self.0);
        program::finish(program)
    }

    /// Runs a command that needs an answer from every member, and repeats it if a member answers too late.
    #[track_caller]
    pub fn at_whole_cluster(&self, node: &Node) -> Finished {
        node.run_when_members_respond(&self.words())
    }

    /// Runs a `troop snapshot` command with the settings of a node, which may be stopped.
    #[track_caller]
    pub fn with_settings_of(&self, node: &Node) -> Finished {
        let words = self.words();
        node.run_with_settings(&words[..2].join(" "), &words[2..])
    }
}
