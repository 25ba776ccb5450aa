//! What the maker of a plan has looked at. That decides which later writes make the plan outdated.

use crate::roles::Role;
use troop_api_types::changes::Selection;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reads {
    /// Only the rows that its conditions name.
    Guarded,
    /// These rows, and all entities of the selection that its role includes.
    Selection(Selection),
    /// All instances and entities of plugins, and that their parents exist.
    Plugins,
    /// The whole configuration, without the entities of the Kubernetes controller.
    Everything,
}

impl Reads {
    /// Of a file that replaces the selected entities of a role.
    pub(crate) fn of_file(role: &Role, selection: Selection) -> Self {
        match role.limits().is_none_or(|rights| rights.all) && selection == Selection::default() {
            true => Reads::Everything,
            false => Reads::Selection(selection),
        }
    }

    /// Whether the plan has a condition for each row that the validity of its change depends on.
    pub(crate) fn has_guards(&self) -> bool {
        matches!(self, Reads::Guarded | Reads::Selection(_))
    }
}
