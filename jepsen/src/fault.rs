//! The kinds of faults that a run can inject. Which node is hit is decided when the fault begins, because
//! only then is the leader known.

pub mod greedy;
mod io_faults;
mod link_faults;
pub mod log;
pub mod nemesis;
mod node_faults;
mod old_disks;
pub mod schedule;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Kind {
    /// `kill -9` of one node.
    KillOne,
    /// `kill -9` of the leader.
    KillLeader,
    /// `kill -9` of a majority.
    KillMajority,
    /// `kill -9` of all.
    KillAll,
    /// Graceful stop of one node, then a start.
    StopOne,
    /// Graceful stop of the leader, which transfers its leadership.
    StopLeader,
    /// `SIGSTOP` of one node.
    PauseOne,
    /// `SIGSTOP` of the leader.
    PauseLeader,
    /// `SIGSTOP` of a majority.
    PauseMajority,
    /// A node loses its disk and is removed. A new node joins in its place.
    Replace,
    /// A node loses its data directory and joins again at the same address, without having been removed.
    LoseDirectory,
    /// A copy of a node's data directory is started while the node runs.
    CopyDirectory,
    /// A node restarts with another address.
    Move,
    /// A learner joins and is removed again.
    Learner,
    /// A random network partition into two parts.
    Halves,
    /// The leader is cut off from all others.
    LeaderAlone,
    /// The leader stays with a majority. The others are cut off from it.
    LeaderInMajority,
    /// One node can receive but not send.
    Mute,
    /// One node can send but not receive.
    Deaf,
    /// Every node reaches a majority, and no two nodes reach the same one.
    Ring,
    /// Frames are lost.
    Loss,
    /// Frames are delayed and reordered.
    Delay,
    /// Power failure of one node: unsynced data is lost.
    PowerOne,
    /// Power failure of the leader.
    PowerLeader,
    /// Power failure of a majority.
    PowerMajority,
    /// Power failure of all nodes.
    PowerAll,
    /// The leader's disk has less free space than the program keeps in reserve.
    DiskLow,
    /// A node's disk is completely full.
    DiskFull,
    /// A node is killed, and must start again on a disk that is completely full.
    DiskFullStart,
    /// One sync of a node fails.
    SyncFails,
    /// One sync of the leader fails.
    SyncFailsLeader,
    /// One write of a node fails because the disk is full.
    WriteFails,
    /// One write of the leader fails because the disk is full.
    WriteFailsLeader,
    /// The wall clock of a node jumps, and later jumps back.
    ClockJump,
    /// Leadership is transferred on request.
    LeaderTransfer,
    /// Every sync of a node takes much longer.
    SlowDisk,
    /// Every sync of the leader takes much longer.
    SlowDiskLeader,
    /// All nodes are stopped and started, one after the other.
    RollingRestart,
    /// All nodes are restarted with the new program, one after the other. Until then they run the previous one.
    Upgrade,
    /// A bit of a node's data flips while it is down. A new node joins in its place afterwards.
    BitFlip,
    /// A member is removed while it is down, and started again.
    RemovedReturns,
    /// An edge loses its power and starts again while it reaches no other node.
    EdgeAlone,
    /// A new node takes the vote of a running one, which leaves the cluster.
    SwapVoter,
    /// The authority that signs the certificates of all nodes is replaced.
    NewAuthority,
    /// Some links get round trips as between continents, with which the cluster must work.
    FarLinks,
    /// All links of the leader get round trips of up to seconds.
    FarLeader,
    /// The links of one node carry few bits per second.
    SlowLine,
    /// The links of the leader carry few bits per second.
    SlowLineLeader,
    /// The syncs of one node do not return.
    SyncHangs,
    /// The syncs of the leader do not return.
    SyncHangsLeader,
    /// Neither writes nor syncs of one node return.
    WriteHangs,
    /// Neither writes nor syncs of the leader return.
    WriteHangsLeader,
    /// The wall clock of one node is wrong by days.
    ClockDays,
    /// The wall clock of the leader is wrong by days.
    ClockDaysLeader,
    /// A majority is killed or paused for a long time, and returns.
    LostMajority,
    /// An edge restarts with an earlier copy of its data directory.
    OldEdgeDisk,
    /// A copy of an edge's data directory is started while the edge runs.
    CloneEdge,
    /// All members restart with earlier copies of their data directories. Happens once, after the workloads.
    OldMemberDisks,
    /// Requests pile up for a backend that never responds.
    StuckBackend,
    /// Requests or idle connections need more files than a node may open.
    FewFiles,
    /// Plugins buffer more bodies than fit into the memory of a node.
    LargeBodies,
    /// Nobody reads the standard error of a node while it logs.
    BlockedLog,
    /// A script on one route does not return.
    SpinningScript,
}

/// What a fault requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Requirement {
    Nothing,
    /// Network namespaces.
    Network,
    /// Disks that can be shut down.
    Disks,
    /// The library that injects I/O and clock faults.
    Shim,
    /// The previous version of the program.
    Previous,
    /// Network namespaces, and edges.
    NetworkAndEdges,
    Edges,
}

/// What a run can use, and so which faults are possible.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Capabilities {
    /// Network namespaces.
    pub network: bool,
    /// Disks that can be shut down.
    pub disks: bool,
    /// The library that injects I/O and clock faults.
    pub shim: bool,
    /// The previous version of the program.
    pub previous: bool,
    /// Nodes that follow the cluster without being members.
    pub edges: bool,
}

impl Capabilities {
    pub fn allow(self, kind: Kind) -> bool {
        match kind.needs() {
            Requirement::Nothing => true,
            Requirement::Network => self.network,
            Requirement::Disks => self.disks,
            Requirement::Shim => self.shim,
            Requirement::Previous => self.previous,
            Requirement::NetworkAndEdges => self.network && self.edges,
            Requirement::Edges => self.edges,
        }
    }
}

#[derive(Debug)]
pub struct Entry {
    pub kind: Kind,
    /// The name on the command line and in reports.
    pub name: &'static str,
    pub needs: Requirement,
}

const fn entry(kind: Kind, name: &'static str, needs: Requirement) -> Entry {
    Entry { kind, name, needs }
}

pub const KINDS: [Entry; 63] = [
    entry(Kind::KillOne, "kill-one", Requirement::Nothing),
    entry(Kind::KillLeader, "kill-leader", Requirement::Nothing),
    entry(Kind::KillMajority, "kill-majority", Requirement::Nothing),
    entry(Kind::KillAll, "kill-all", Requirement::Nothing),
    entry(Kind::StopOne, "stop-one", Requirement::Nothing),
    entry(Kind::StopLeader, "stop-leader", Requirement::Nothing),
    entry(Kind::PauseOne, "pause-one", Requirement::Nothing),
    entry(Kind::PauseLeader, "pause-leader", Requirement::Nothing),
    entry(Kind::PauseMajority, "pause-majority", Requirement::Nothing),
    entry(Kind::Replace, "replace", Requirement::Nothing),
    entry(Kind::LoseDirectory, "lose-directory", Requirement::Nothing),
    entry(Kind::CopyDirectory, "copy-directory", Requirement::Nothing),
    entry(Kind::Move, "move", Requirement::Nothing),
    entry(Kind::Learner, "learner", Requirement::Nothing),
    entry(Kind::Halves, "halves", Requirement::Network),
    entry(Kind::LeaderAlone, "leader-alone", Requirement::Network),
    entry(Kind::LeaderInMajority, "leader-in-majority", Requirement::Network),
    entry(Kind::Mute, "mute", Requirement::Network),
    entry(Kind::Deaf, "deaf", Requirement::Network),
    entry(Kind::Ring, "ring", Requirement::Network),
    entry(Kind::Loss, "loss", Requirement::Network),
    entry(Kind::Delay, "delay", Requirement::Network),
    entry(Kind::PowerOne, "power-one", Requirement::Disks),
    entry(Kind::PowerLeader, "power-leader", Requirement::Disks),
    entry(Kind::PowerMajority, "power-majority", Requirement::Disks),
    entry(Kind::PowerAll, "power-all", Requirement::Disks),
    entry(Kind::DiskLow, "disk-low", Requirement::Disks),
    entry(Kind::DiskFull, "disk-full", Requirement::Disks),
    entry(Kind::DiskFullStart, "disk-full-start", Requirement::Disks),
    entry(Kind::SyncFails, "fsync-fails", Requirement::Shim),
    entry(Kind::SyncFailsLeader, "fsync-fails-leader", Requirement::Shim),
    entry(Kind::WriteFails, "write-fails", Requirement::Shim),
    entry(Kind::WriteFailsLeader, "write-fails-leader", Requirement::Shim),
    entry(Kind::ClockJump, "clock-jump", Requirement::Shim),
    entry(Kind::LeaderTransfer, "leader-transfer", Requirement::Nothing),
    entry(Kind::SlowDisk, "slow-disk", Requirement::Shim),
    entry(Kind::SlowDiskLeader, "slow-disk-leader", Requirement::Shim),
    entry(Kind::RollingRestart, "rolling-restart", Requirement::Nothing),
    entry(Kind::Upgrade, "upgrade", Requirement::Previous),
    entry(Kind::BitFlip, "bit-flip", Requirement::Nothing),
    entry(Kind::RemovedReturns, "removed-returns", Requirement::Nothing),
    entry(Kind::EdgeAlone, "edge-alone", Requirement::NetworkAndEdges),
    entry(Kind::SwapVoter, "swap-voter", Requirement::Nothing),
    entry(Kind::NewAuthority, "new-authority", Requirement::Nothing),
    entry(Kind::FarLinks, "far-links", Requirement::Network),
    entry(Kind::FarLeader, "far-leader", Requirement::Network),
    entry(Kind::SlowLine, "slow-line", Requirement::Network),
    entry(Kind::SlowLineLeader, "slow-line-leader", Requirement::Network),
    entry(Kind::SyncHangs, "fsync-hangs", Requirement::Shim),
    entry(Kind::SyncHangsLeader, "fsync-hangs-leader", Requirement::Shim),
    entry(Kind::WriteHangs, "write-hangs", Requirement::Shim),
    entry(Kind::WriteHangsLeader, "write-hangs-leader", Requirement::Shim),
    entry(Kind::ClockDays, "clock-days", Requirement::Shim),
    entry(Kind::ClockDaysLeader, "clock-days-leader", Requirement::Shim),
    entry(Kind::LostMajority, "lost-majority", Requirement::Nothing),
    entry(Kind::OldEdgeDisk, "old-edge-disk", Requirement::Edges),
    entry(Kind::CloneEdge, "clone-edge", Requirement::Edges),
    entry(Kind::OldMemberDisks, "old-member-disks", Requirement::Edges),
    entry(Kind::StuckBackend, "stuck-backend", Requirement::Nothing),
    entry(Kind::FewFiles, "few-files", Requirement::Nothing),
    entry(Kind::LargeBodies, "large-bodies", Requirement::Nothing),
    entry(Kind::BlockedLog, "blocked-log", Requirement::Nothing),
    entry(Kind::SpinningScript, "spinning-script", Requirement::Nothing),
];

impl Kind {
    fn entry(self) -> &'static Entry {
        KINDS
            .iter()
            .find(|entry| entry.kind == self)
            .expect("invariant: KINDS lists every kind")
    }

    pub fn name(self) -> &'static str {
        self.entry().name
    }

    pub fn needs(self) -> Requirement {
        self.entry().needs
    }

    /// The smallest cluster in which the fault is possible.
    pub fn min_voters(self) -> u8 {
        match self {
            // The other nodes must have a quorum without the removed or isolated node.
            Kind::Replace
            | Kind::LoseDirectory
            | Kind::BitFlip
            | Kind::RemovedReturns
            | Kind::LeaderInMajority
            | Kind::Ring => 3,
            // It needs another node to be cut off from, or to transfer leadership to.
            Kind::Halves
            | Kind::LeaderAlone
            | Kind::Mute
            | Kind::Deaf
            | Kind::Loss
            | Kind::Delay
            | Kind::FarLinks
            | Kind::FarLeader
            | Kind::SlowLine
            | Kind::SlowLineLeader
            | Kind::LeaderTransfer => 2,
            _ => 1,
        }
    }

    pub fn is_network_fault(self) -> bool {
        self.needs() == Requirement::Network
    }

    pub fn from_name(name: &str) -> Option<Kind> {
        KINDS
            .iter()
            .find(|entry| entry.name == name)
            .map(|entry| entry.kind)
    }

    /// Whether it takes what the routes of a node share. All nodes of such a run have few files and little memory.
    pub fn is_greedy(self) -> bool {
        matches!(
            self,
            Kind::StuckBackend | Kind::FewFiles | Kind::LargeBodies | Kind::BlockedLog | Kind::SpinningScript
        )
    }

    /// Whether the process stops and later continues.
    pub fn is_pause(self) -> bool {
        matches!(self, Kind::PauseOne | Kind::PauseLeader | Kind::PauseMajority)
    }

    /// Whether it sets the clock of a node.
    pub fn is_clock_fault(self) -> bool {
        matches!(self, Kind::ClockJump | Kind::ClockDays | Kind::ClockDaysLeader)
    }

    /// Whether it lasts for longer than the cluster may take to deal with it. The others do so by chance.
    pub fn always_lasts(self) -> bool {
        matches!(
            self,
            Kind::FarLinks
                | Kind::FarLeader
                | Kind::SlowLineLeader
                | Kind::SyncHangsLeader
                | Kind::WriteHangsLeader
                | Kind::ClockDaysLeader
                | Kind::LostMajority
        )
    }

    /// Whether the verdict must name it if it lasts, whichever node it hits in a cluster of three or more.
    pub fn must_be_named(self) -> bool {
        matches!(
            self,
            Kind::KillLeader
                | Kind::KillMajority
                | Kind::StopLeader
                | Kind::PauseLeader
                | Kind::PauseMajority
                | Kind::PowerLeader
                | Kind::PowerMajority
                | Kind::LeaderAlone
                | Kind::SyncHangsLeader
                | Kind::WriteHangsLeader
                | Kind::ClockDaysLeader
                | Kind::LostMajority
        )
    }

    /// Whether it may hit edges. The others are about votes, membership, or the disk of a member.
    pub fn hits_edges(self) -> bool {
        matches!(
            self,
            Kind::KillOne
                | Kind::KillAll
                | Kind::StopOne
                | Kind::PauseOne
                | Kind::PowerOne
                | Kind::PowerAll
                | Kind::Mute
                | Kind::Deaf
                | Kind::Halves
                | Kind::Ring
                | Kind::Loss
                | Kind::Delay
                | Kind::ClockJump
                | Kind::SlowDisk
                | Kind::RollingRestart
                | Kind::Upgrade
                | Kind::EdgeAlone
                | Kind::OldEdgeDisk
                | Kind::CloneEdge
                | Kind::FarLinks
                | Kind::SlowLine
                | Kind::SyncHangs
                | Kind::WriteHangs
                | Kind::ClockDays
        )
    }

    /// Whether it always hits the leader.
    pub fn hits_leader(self) -> bool {
        matches!(
            self,
            Kind::KillLeader
                | Kind::PowerLeader
                | Kind::DiskLow
                | Kind::StopLeader
                | Kind::PauseLeader
                | Kind::LeaderAlone
                | Kind::LeaderInMajority
                | Kind::SyncFailsLeader
                | Kind::WriteFailsLeader
                | Kind::SlowDiskLeader
                | Kind::LeaderTransfer
                | Kind::FarLeader
                | Kind::SlowLineLeader
                | Kind::SyncHangsLeader
                | Kind::WriteHangsLeader
                | Kind::ClockDaysLeader
        )
    }

    /// Whether it needs a quorum, a node without other faults, or rules of its own for the network. Such a fault never
    /// overlaps another one.
    pub fn is_exclusive(self) -> bool {
        self.is_greedy()
            || matches!(
                self,
                Kind::Replace
                    | Kind::LoseDirectory
                    | Kind::CopyDirectory
                    | Kind::Learner
                    | Kind::RollingRestart
                    | Kind::Upgrade
                    | Kind::BitFlip
                    | Kind::RemovedReturns
                    | Kind::EdgeAlone
                    | Kind::SwapVoter
                    | Kind::OldEdgeDisk
                    | Kind::CloneEdge
                    | Kind::OldMemberDisks
                    | Kind::DiskFullStart
            )
    }
}
