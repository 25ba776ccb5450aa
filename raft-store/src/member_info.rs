//! A member as Raft's membership and the leader's replication know it.

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberInfo {
    pub id: u64,
    /// `host:port` of its peer listener.
    pub address: String,
    pub voter: bool,
    /// A change of its vote is in the log and not complete. If the leader is lost now, each election needs majorities
    /// of the former and of the new voters.
    pub is_changing: bool,
    /// Last log index it is known to hold. Known on the leader only.
    pub matched: Option<u64>,
}
