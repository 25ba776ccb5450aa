//! Why a change was not made, or why its outcome is unknown.

use thiserror::Error;
use troop_catalog::{BulkWrite, Catalog, CatalogError};
use troop_store::{ProposeError, ReadError, ReadView, RequestId, Revision, ViewError};

/// Nothing was changed, unless it is [`ChangeError::Unknown`].
#[derive(Debug, Error)]
pub enum ChangeError {
    #[error("{}", .0.message())]
    Entity(#[from] CatalogError),
    #[error("{0}")]
    Invalid(String),
    /// The role may not make the change.
    #[error("{0}")]
    Forbidden(String),
    /// It contradicts what others have written.
    #[error("{0}")]
    Conflict(String),
    /// One record of a change set cannot be written.
    #[error("{record}: {error}")]
    Record {
        /// Index of the change, from zero.
        at: usize,
        record: String,
        #[source]
        error: Box<ChangeError>,
    },
    /// The records of a change set do not fit together, or do not fit the stored ones.
    #[error("{record}: {}", .error.message())]
    Inconsistent {
        /// The label of the record at which that shows.
        record: String,
        #[source]
        error: CatalogError,
    },
    #[error("this Idempotency-Key was used for another request")]
    KeyReused,
    /// Each request for it may have reached another node.
    #[error(
        "this change set is not open at this node: it has ended, or another node has it. Send all its requests to one node, \
         not through a load balancer"
    )]
    NotOpen,
    #[error("{limit} change sets are open at this node, which is the limit")]
    TooManyChangeSets { limit: usize },
    /// No quorum.
    #[error("the change was not made: {0}")]
    Unavailable(String),
    /// The change may or may not have been made.
    #[error("the change was sent to the cluster and its outcome is unknown: {reason}")]
    Unknown {
        /// The id to look up the outcome with.
        request: RequestId,
        reason: String,
    },
    #[error("the change was not made: it encodes to {bytes} bytes and one log entry may have {limit}")]
    TooLarge { bytes: usize, limit: usize },
    /// Other writes changed the same records again and again.
    #[error("write conflict after {attempts} attempts; nothing was written")]
    Contended { attempts: u32 },
    #[error(transparent)]
    Storage(#[from] ViewError),
}

impl ChangeError {
    /// Whether the same write may succeed later, without a change by anybody.
    pub fn is_temporary(&self) -> bool {
        matches!(
            self,
            ChangeError::Unavailable(_)
                | ChangeError::Unknown { .. }
                | ChangeError::Contended { .. }
                | ChangeError::Entity(CatalogError::OtherPlugins(_))
        )
    }

    /// Whether a rule refuses the change in the state that it was planned on.
    pub(crate) fn is_refusal(&self) -> bool {
        matches!(
            self,
            ChangeError::Invalid(_) | ChangeError::Forbidden(_) | ChangeError::Conflict(_)
        )
    }

    /// Puts the label of an entity before a refusal that does not name it.
    pub(crate) fn about(self, label: &str) -> Self {
        match self {
            ChangeError::Forbidden(text) => ChangeError::Forbidden(format!("{label}: {text}")),
            ChangeError::Invalid(text) => ChangeError::Invalid(format!("{label}: {text}")),
            other => other,
        }
    }

    /// The revision of plugins that the change needs and that this node does not serve yet.
    pub fn other_plugins(&self) -> Option<Revision> {
        match self {
            ChangeError::Entity(CatalogError::OtherPlugins(revision)) => Some(*revision),
            ChangeError::Record { error, .. } => error.other_plugins(),
            _ => None,
        }
    }
}

/// Checks a change set as a whole. An error names the entity.
pub(crate) fn check_whole(
    bulk_write: &mut BulkWrite,
    catalog: &Catalog,
    view: &dyn ReadView,
) -> Result<(), ChangeError> {
    let checked = bulk_write.check(catalog, view);
    checked.map_err(|error| match bulk_write.refused() {
        Some(record) if error.status() < 500 => ChangeError::Inconsistent {
            record: record.to_owned(),
            error,
        },
        _ => error.into(),
    })
}

/// The read before the write failed, so nothing was changed.
pub fn no_change(error: ReadError) -> ChangeError {
    ChangeError::Unavailable(error.to_string())
}

impl From<ProposeError> for ChangeError {
    fn from(error: ProposeError) -> Self {
        match error {
            ProposeError::TooLarge { bytes, limit } => ChangeError::TooLarge { bytes, limit },
            ProposeError::Unknown { request, reason } => ChangeError::Unknown { request, reason },
            ProposeError::OverBudget(text) => ChangeError::Invalid(text),
            ProposeError::FeatureLevel(text) => ChangeError::Conflict(text),
            ProposeError::Unavailable(_) | ProposeError::Refused(_) | ProposeError::Stopped(_) => {
                ChangeError::Unavailable(error.to_string())
            }
        }
    }
}
