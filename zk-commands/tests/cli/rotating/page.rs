//! Reads the numbered steps of `docs/rotation.md`.

const PAGE: &str = include_str!("../../../../docs/rotation.md");

/// The text of one step, without its indentation.
#[derive(Clone, Debug)]
pub(super) struct Step(String);

impl Step {
    /// Returns the step's code block in this language.
    pub(super) fn block(&self, language: &str) -> Option<&str> {
        self.0.split("```").find_map(|block| block.strip_prefix(language)?.strip_prefix('\n'))
    }

    /// Replaces one of the page's example values.
    #[track_caller]
    pub(super) fn with(&self, example: &str, value: &str) -> Self {
        assert!(self.0.contains(example), "{example:?} is missing: {}", self.0);
        Self(self.0.replace(example, value))
    }

    /// Returns the step with only the checks that end its commands.
    #[track_caller]
    pub(super) fn checks(&self) -> Self {
        let commands = self.block("sh").unwrap();
        self.with(commands, &commands[commands.find("expect_exit").unwrap()..])
    }

    pub(super) fn first_line(&self) -> &str {
        self.0.lines().next().unwrap()
    }
}

/// Returns the first code block in this language below a heading, outside the numbered steps.
#[track_caller]
pub(super) fn block_below(heading: &str, language: &str) -> &'static str {
    let (_, rest) = PAGE.split_once(&format!("# {heading}\n")).unwrap();
    let (_, rest) = rest.split_once(&format!("\n```{language}\n")).unwrap();
    rest.split_once("```").unwrap().0
}

/// Returns the steps below a heading. Panics unless there are `N`, so that no step goes untested.
#[track_caller]
pub(super) fn steps<const N: usize>(heading: &str) -> [Step; N] {
    let section = PAGE.split("\n## ").find(|section| section.lines().next() == Some(heading)).unwrap();
    let mut steps = Vec::new();
    for line in section.lines() {
        if line.starts_with(&format!("{}. ", steps.len() + 1)) {
            steps.push(Step(format!("{line}\n")));
        } else if let (Some(Step(text)), Some(line)) = (steps.last_mut(), line.strip_prefix("   ")) {
            text.push_str(line);
            text.push('\n');
        }
    }
    steps.try_into().unwrap()
}
