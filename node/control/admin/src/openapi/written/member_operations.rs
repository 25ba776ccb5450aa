//! Operations that change who votes, certificates of the nodes, the feature level and encryption at rest.

use super::operations::{OperationDoc, ResponseDoc};
use http::Method;

pub(super) const OPERATIONS: &[OperationDoc] = &[
    (
        "/troop/voters",
        Method::POST,
        "Promote, demote or replace members in one change",
        200,
        ResponseDoc::Object,
    ),
    (
        "/troop/certificates",
        Method::GET,
        "Certificates of the nodes and their CA",
        200,
        ResponseDoc::Object,
    ),
    (
        "/troop/certificates/renew",
        Method::POST,
        "Give one node, or all, a new certificate",
        200,
        ResponseDoc::Object,
    ),
    (
        "/troop/certificates/authority",
        Method::POST,
        "Begin to replace the certificate authority of the nodes",
        202,
        ResponseDoc::Object,
    ),
    (
        "/troop/downgrade",
        Method::POST,
        "Prepare the cluster for nodes of the version before this one",
        200,
        ResponseDoc::Object,
    ),
    (
        "/troop/downgrade",
        Method::DELETE,
        "End the preparation for an older version",
        204,
        ResponseDoc::Nothing,
    ),
    (
        "/troop/encryption",
        Method::GET,
        "Whether the stored configuration is encrypted",
        200,
        ResponseDoc::Object,
    ),
    (
        "/troop/encryption",
        Method::PUT,
        "Begin to encrypt or to decrypt the stored configuration",
        202,
        ResponseDoc::Object,
    ),
    (
        "/troop/encryption/data-key",
        Method::POST,
        "Begin to encrypt the stored configuration with a new data key",
        202,
        ResponseDoc::Object,
    ),
];
