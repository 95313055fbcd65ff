//! Mistakes that the simulator plants, to show that its laws catch them.
//!
//! Each stands in the code as `is_planted(Mistake::..)`, which is constantly false without the feature `planted_faults`.
//!
//! Lives here: the list. Not here: the law and the seed that catch each (`tests/simulation`).

/// Whether these options have a mistake that exists only with the feature. New mistakes are of that kind: a new variant would break programs
/// that match the released enum.
macro_rules! planted {
    ($options:expr, $mistake:ident) => {{
        #[cfg(feature = "planted_faults")]
        let is_planted = $options.has($crate::cluster::Mistake::$mistake);
        #[cfg(not(feature = "planted_faults"))]
        let (is_planted, _) = (false, &$options);
        is_planted
    }};
}
pub(super) use planted;

/// Mistakes that a test plants to see that a check catches them. Never set by the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mistake {
    /// A write is answered before the copies are there.
    AckBeforeCopies,
    /// Copies are not sent.
    CopiesForgotten,
    /// Hints are not kept.
    NoHints,
    /// A replayed item gets a new version where it arrives.
    HintWithoutVersion,
    /// Fences of others are not heard.
    FenceSkipped,
    /// Hints go to the node behind the owner.
    ReplayElsewhere,
    /// Peers that may have something newer are never read.
    NoPeerReads,
    /// Every node that is read calls its answer authoritative.
    AlwaysAuthoritative,
    /// Keys that others have announced as missing here are not fetched from them.
    MissingIgnored,
    /// The data that a change of view assigns to a node is not marked as missing there.
    GainsForgotten,
    /// The next owner of a bucket gets no replicas of the writes before it owns the bucket.
    PendingForgotten,
    /// A core coordinates what another one did under the view before, without that one's word.
    WordNotAwaited,
    /// A core says that nothing of the view before is under way there while something is.
    SettledEarly,
    /// A core's report under another view counts as one under this view.
    OtherViewHeard,
    /// A node is taken to have all that it is to own, whatever it still lacks.
    WholeEarly,
    /// Commands under way to a node that has left the ring are given up at once.
    LinksCut,
    /// A copy that came under another view leaves no hints.
    OtherViewTrusted,
    /// A copy counts as committed though its coordinator has not said so.
    AllCommitted,
    /// A command that is repeated does not say so to the core that goes on with it.
    RepeatForgotten,
    /// Requests on one key do not wait for those before them.
    OrderIgnored,
    /// A command is executed though its sender may have given it up.
    DeadlineIgnored,
    /// A command that was sent to a node that has gone is given to another one at once.
    GivenUpEarly,
    /// A command that a lost node may have executed is executed again, regardless of later writes.
    RepeatedBlindly,
    /// A read that may have passed the writes behind it is executed again.
    ReadsRepeated,
    /// A command that follows a refused one is executed.
    RefusalForgotten,
    /// Nobody waits for the end of a lease before he stands in for a node.
    LeaseNotAwaited,
    /// A command that has met something newer is answered as if it had not.
    ConflictForgotten,
    /// Copies that were found to be older are left as they are.
    NotRepaired,
    /// Keys that others have announced stay announced when they have nothing left.
    MissingKept,
    /// Items that a node does not own stay there for good.
    UnownedKept,
    /// Items that a change has taken from a node are dropped at once, even if another node still needs them.
    DroppedAtOnce,
    /// A write is answered when those have it that own its key next.
    PendingCounts,
    /// A node that a change gives something to gets all that it owns, from everybody.
    AllSent,
    /// The receiver of partitions is not sent the version up to which items were deleted there.
    FencesUnsent,
    /// A transfer to a node resumes at its cursor, though the node has lost its memory since.
    CursorKept,
    /// An item that only one of two owners has is sent to the other one, though that one may have evicted it.
    MissingRepaired,
    /// A flush is answered before the other nodes have.
    FlushAlone,
    /// Versions of peers are believed, however late.
    FarVersionsBelieved,
    /// A change to a replica is applied regardless of the version that the replica had before.
    BaseIgnored,
    /// A key is said to be held, and is not.
    #[cfg(feature = "planted_faults")]
    HoldsForgotten,
    /// A hold outlives its holder.
    #[cfg(feature = "planted_faults")]
    HoldsEndless,
    /// Of the keys that a group has written, only the first is copied.
    #[cfg(feature = "planted_faults")]
    SecondKeyForgotten,
    /// A read shares the answer of one that has left already.
    #[cfg(feature = "planted_faults")]
    SharedLate,
    /// A replayed hint is confirmed before it is on disk.
    #[cfg(feature = "planted_faults")]
    ConfirmedBeforeSync,
    /// Hints and dirty marks are not written to disk.
    #[cfg(feature = "planted_faults")]
    HintsUnsaved,
    /// A node that starts from disk does not send its last writes to the other owners.
    #[cfg(feature = "planted_faults")]
    OwnTailUnsent,
    /// A node that starts from disk is not sent the writes that its log has lost.
    #[cfg(feature = "planted_faults")]
    LostTailUnsent,
    /// A node calls new versions kept while it still lacks older ones.
    #[cfg(feature = "planted_faults")]
    KeptBeforeCaughtUp,
    /// A node keeps the items of an old snapshot though the others have forgotten later deletes.
    #[cfg(feature = "planted_faults")]
    OldStateTrusted,
    /// A reader counts its lease from the arrival of the answer.
    #[cfg(feature = "planted_faults")]
    LeaseFromArrival,
    /// A write is answered before its readers have forgotten the key.
    #[cfg(feature = "planted_faults")]
    ForgetNotAwaited,
    /// A copy is confirmed before the readers have forgotten its key.
    #[cfg(feature = "planted_faults")]
    CopyNotHeld,
    /// A coordinator keeps its readers when the view changes.
    #[cfg(feature = "planted_faults")]
    ReadersOutliveView,
    /// A node that has started again gets leases while readers trust its former life.
    #[cfg(feature = "planted_faults")]
    FormerReadersForgotten,
    /// The tombstone of a record covers nothing where it arrives as a copy.
    #[cfg(feature = "planted_faults")]
    RecordNotMerged,
    /// A copy that comes after the delete of its record is taken.
    #[cfg(feature = "planted_faults")]
    RecordLateCopiesTaken,
    /// A cover ends before its keys are removed.
    #[cfg(feature = "planted_faults")]
    RecordUnswept,
    /// A node that asks for a key does not hear that its record was deleted.
    #[cfg(feature = "planted_faults")]
    RecordUntold,
    /// A cover hides what is written soon after the delete, too.
    #[cfg(feature = "planted_faults")]
    RecordHidesLaterWrites,
    /// The absence of a node begins anew with every link that cannot be made.
    #[cfg(feature = "planted_faults")]
    AbsenceRenewed,
    /// A core that has stood still takes that time for a split.
    #[cfg(feature = "planted_faults")]
    StandstillIgnored,
    /// A write that another node's version replaces before its verdict is not set aside.
    #[cfg(feature = "planted_faults")]
    ReplacedForgotten,
    /// A resolution removes the losers only on its coordinator.
    #[cfg(feature = "planted_faults")]
    ResolutionUncopied,
    /// Every job is sent again when its node goes away.
    #[cfg(feature = "planted_faults")]
    JobRepeated,
    /// A pin serves as soon as it is asked for. The simulator plants it where it makes views.
    #[cfg(feature = "planted_faults")]
    PinsAtOnce,
    /// A node that a pin shuts out stands in for the pin's nodes.
    #[cfg(feature = "planted_faults")]
    OutsiderStandsIn,
    /// An unsaved write is forgotten when it is sent to its upstream.
    #[cfg(feature = "planted_faults")]
    SavedWhenSent,
    /// Only the coordinator knows that a write is unsaved.
    #[cfg(feature = "planted_faults")]
    CopiesUnmarked,
    /// A change of the ring ends though a node has refused items that may not be evicted.
    #[cfg(feature = "planted_faults")]
    RefusalsForgotten,
    /// A command builds on a miss while the nodes that may have the key are away.
    #[cfg(feature = "planted_faults")]
    FalseMissTrusted,
    /// A stand-in gives versions by its own clock, though the clock of the node that it replaces is ahead.
    #[cfg(feature = "planted_faults")]
    LeadIgnored,
    /// The end of a transfer cleans a partition that an older item has made dirty again meanwhile.
    #[cfg(feature = "planted_faults")]
    LateMarksCleaned,
    /// An owner that has stood still builds on its copy, though it has heard no other node since.
    #[cfg(feature = "planted_faults")]
    StandstillTrusted,
    /// A read of another core's key is served though that core takes its sender for away, or has not heard of a flush.
    #[cfg(feature = "planted_faults")]
    OtherCoreTrusted,
    /// A plain set is answered when the first of its two copies is taken.
    #[cfg(feature = "planted_faults")]
    SecondCopyUnawaited,
    /// A transfer skips the items whose values are on flash.
    #[cfg(feature = "planted_faults")]
    ColdItemsSkipped,
    /// A replica is rejected while the write buffers of the flash tier are in flight.
    #[cfg(feature = "planted_faults")]
    BusyReplicasRefused,
    /// A node does not ask for the share that a leaver could not deliver to it.
    #[cfg(feature = "planted_faults")]
    LeaverTrusted,
    /// No owner sends a leaver's share to a node that has skipped the view of the leave.
    #[cfg(feature = "planted_faults")]
    LeaverUnreplaced,
    /// A node sends its old copies however long ago it has left.
    #[cfg(feature = "planted_faults")]
    LeaverSendsOn,
    /// A leaver commits writes for which only it has hints.
    #[cfg(feature = "planted_faults")]
    LeaverCommits,
    /// A node that has a replica already keeps no hints for the owners that its second copy names as missing.
    #[cfg(feature = "planted_faults")]
    SecondCopyIgnored,
    /// A write that changes nothing is answered before the earlier writes of its key are replicated.
    #[cfg(feature = "planted_faults")]
    NoOpAnsweredEarly,
    /// A next owner does not pass on a replica whose coordinator has died.
    #[cfg(feature = "planted_faults")]
    NextOwnerCommits,
    /// An owner passes on no replica that it has fetched from a node with another view.
    #[cfg(feature = "planted_faults")]
    FetchedViewIgnored,
    /// The next owners get no replica that has reached an owner by read repair, or with the mark of an unsaved write.
    #[cfg(feature = "planted_faults")]
    RepairsNotPassedOn,
    /// A stand-in executes the requests that it has begun, though the key's coordinator has returned.
    #[cfg(feature = "planted_faults")]
    StandInFinishes,
    /// A stand-in executes a write again after a conflict, though the key's coordinator has returned.
    #[cfg(feature = "planted_faults")]
    StandInRepeats,
    /// A full owner takes no overdraft for the replicas that it has missed.
    #[cfg(feature = "planted_faults")]
    ReplayWithoutOverdraft,
    /// A core trusts the lease of an owner that may hold uncommitted replicas of a lost coordinator.
    #[cfg(feature = "planted_faults")]
    UncommittedUnread,
    /// A write that a flush has removed is executed again, though a later write of its key counts as earlier than that flush.
    #[cfg(feature = "planted_faults")]
    FlushedWriteRepeated,
    /// A node answers the fetch of a kept key that it lacks with a tombstone, because its cache has evicted.
    #[cfg(feature = "planted_faults")]
    KeptPresumedEvicted,
    /// A purge for the evictions and fences of a cache takes kept items too.
    #[cfg(feature = "planted_faults")]
    KeptPurged,
    /// A peer counts as up as long as it answers, however late, and whatever the state of its log.
    #[cfg(feature = "planted_faults")]
    SlowPeerAwaited,
    /// A minority builds on kept values, and reads them as absent, as with `--minority serve`.
    #[cfg(feature = "planted_faults")]
    MinorityServes,
    /// A node stands in for the coordinator of a kept key without asking whether other nodes reach it.
    #[cfg(feature = "planted_faults")]
    StandInUnconfirmed,
    /// A write of a kept key is acknowledged, though its coordinator has been cut off meanwhile.
    #[cfg(feature = "planted_faults")]
    LoneWriteAcknowledged,
    /// The other owners do not learn which items are in use.
    #[cfg(feature = "planted_faults")]
    UsesUnreported,
    /// No mistake, but the twin that plain requests are compared with: every request is an operation.
    #[cfg(feature = "planted_faults")]
    NothingPlain,
    /// A node that has waited for votes builds on the value that it has read before them.
    #[cfg(feature = "planted_faults")]
    ReadsOutliveVotes,
    /// A node that the majority takes back builds on its old values, though it reaches none of the nodes that have stood in for it.
    #[cfg(feature = "planted_faults")]
    StandInsUnread,
    /// A report of uses, or the item for it, is dropped if its link is full or a lease is late.
    #[cfg(feature = "planted_faults")]
    UsesNotPostponed,
    /// A write takes the later one that its own replica carried for another node's write, once the item is evicted here.
    #[cfg(feature = "planted_faults")]
    OwnWriteConflicts,
}
