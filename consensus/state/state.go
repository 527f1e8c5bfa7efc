// Package state is the replicated state machine of a weir cluster. It defines what the Raft log holds (State, Command
// and Entry) and how an entry changes the state (Next). Package consensus replicates the entries.
//
// The package is pure: it has no goroutines, clocks or network, so all nodes that apply the same entries have the same
// State. A published State is immutable. Next works on a shallow copy, and the code that applies a command clones
// each slice or struct before it writes to it.
//
// The files are grouped by prefix:
//
//	state, command     the state, the commands, and their stored form
//	roster             cluster membership
//	feature_version    compatibility between releases
//	pipeline_*         creating, changing, pausing and scheduling pipelines
//	claim_*            which node reads which partition, and how far it has got
//	role_*, shard_*    which nodes run a role, and which hold its state
//	job_*              the job queue
//	recover, restore   starting a new log after the loss of the quorum, or from a backup
//
// Programs that use weir do not need this package.
package state

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"weir/internal/formatversion"
	"weir/topology"
)

const (
	// VersionFirst and VersionNow are values of State.Version, the version of the stored format. That version is always
	// VersionFirst plus the cluster's feature version. VersionNow is the format of a new cluster, which starts at the
	// feature version BaselineFeatureVersion.
	VersionFirst = 1
	VersionNow   = VersionFirst + BaselineFeatureVersion

	// commandVersion is the version of the Command format.
	commandVersion = 1

	// EntryBytesMax is the maximum size of an encoded command.
	EntryBytesMax = 1 << 20
	// maxRosterSize is the maximum number of nodes in a cluster.
	maxRosterSize = 4096
	// maxPipelines is the maximum number of pipelines in a cluster. Together with EntryBytesMax, it bounds the size of a
	// State.
	maxPipelines = 64
	// maxDepartures is the number of departed nodes that the State remembers. It exceeds the number that can leave between
	// two comparisons of the roster with gossip, which the orchestrator makes periodically.
	maxDepartures = 256
)

// State is the cluster's replicated state: the result of applying all log entries up to Index. Each node derives its
// roles and links from its own copy. A State is immutable once it is published, so readers need no lock.
type State struct {
	Version int    `json:"version"`         // version of the stored format: VersionFirst plus the feature version
	Index   uint64 `json:"index"`           // index of the last applied entry
	Epoch   uint64 `json:"epoch"`           // increases when the roster or a graph changes
	LogID   uint64 `json:"log_id"`          // identifies the log; 0 if there is none yet
	Began   uint64 `json:"began,omitempty"` // the index at which the log began after the last recovery; 0 if none

	// Gaps are the ranges of log indexes whose entries may have been lost in recoveries, oldest first. The field does not
	// affect how commands are applied, so it does no harm if an older release drops it when it decodes a State.
	Gaps []Gap `json:"gaps,omitempty"`

	// RestoredOn is the node that has restored a full backup, if it holds files from it for the taps and sinks of other
	// nodes. They belong to the pipelines that were created up to the index RestoredUpTo. Older releases may drop both fields.
	RestoredOn   topology.NodeID `json:"restored_on,omitempty"`
	RestoredUpTo uint64          `json:"restored_up_to,omitempty"`

	// FeatureVersion is the cluster's feature version, which determines how entries are applied. It is raised above BaselineFeatureVersion
	// only when a newer feature is used.
	FeatureVersion int `json:"rules,omitempty"`

	Leader    topology.NodeID `json:"leader"` // the leader of Term, which may have died since
	Term      uint64          `json:"term"`
	Elections uint64          `json:"elections"` // number of leaders so far

	Pipelines []Pipeline        `json:"pipelines"` // sorted by name
	Roster    []topology.Node   `json:"roster"`    // the cluster's nodes, sorted by ID
	Voters    []topology.NodeID `json:"voters"`    // sorted

	// ResponseCache records which nodes store the response cache, for roles with the key "remember". The cache is a shard, and
	// shards belong to pipelines, so it has a Pipeline of its own that no user has defined. It is nil until a role needs it.
	ResponseCache *Pipeline `json:"answers,omitempty"`

	// Processors are the HTTP workers that have registered themselves to process jobs, sorted by name and ID.
	Processors []Processor `json:"processors,omitempty"`

	// Tokens grant access to the HTTP API over TCP. They are ordered oldest first.
	Tokens []Token `json:"tokens,omitempty"`

	// Rotation is the most recent rotation of the cluster secret.
	Rotation Rotation `json:"rotation,omitzero"`

	// Fences lists the jobs that were most recently rejected because the queue was full, oldest first. A slow node may
	// still propose an earlier submission of such a job. That is rejected too, since the client was told that the job will
	// not run.
	Fences []JobFence `json:"fences,omitempty"`

	// Departed lists the nodes that left most recently, oldest first. Gossip may still report them, but they are not
	// admitted again until they restart.
	Departed []Departure `json:"departed,omitempty"`

	// Vanished lists the ephemeral nodes that recently left the roster and have not been declared lost (see GiveUp), oldest
	// first. Only the leader reads the field, so older releases may drop it.
	Vanished []Departure `json:"vanished,omitempty"`

	// AbsentSinks lists the nodes that left the roster with output files, and have neither returned nor been declared lost.
	// Each has only its ID, and its sinks as PIPELINE/ROLE. No command reads the field, so older releases may drop it.
	AbsentSinks []topology.Node `json:"absent_sinks,omitempty"`

	Servers     []Server `json:"servers"`      // Raft server IDs of Voters
	ConfigIndex uint64   `json:"config_index"` // index of the entry that set Servers

	// Recent lists the latest elections, oldest first. The list is not part of the log.
	Recent []Election `json:"-"`
}

// Server is the Raft server ID of a voter: the node ID, a slash and a random string. A node that loses its store gets a
// new server ID, so it never votes twice under the same one.
type Server string

// Node returns the ID of the node that the server runs on.
func (s Server) Node() topology.NodeID {
	id, _, _ := strings.Cut(string(s), "/")
	return topology.NodeID(id)
}

// Election records a change of leader.
type Election struct {
	Term        uint64          `json:"term"`
	Leader      topology.NodeID `json:"leader"`
	CommittedMS int64           `json:"committed_ms"` // Unix ms at which a voter applied the leader's first entry

	Reason string `json:"reason,omitempty"` // why the previous leader stepped down, if it was unhealthy
	// LeaderGone is set once this election's leader has been evicted without having left, which means that it died or was
	// cut off. A node that joins later learns of the loss only from this field.
	LeaderGone bool `json:"leader_gone,omitempty"`
}

// Server returns the Raft server ID of a voter.
func (s *State) Server(id topology.NodeID) (Server, bool) {
	i := slices.IndexFunc(s.Servers, func(x Server) bool { return x.Node() == id })
	if i < 0 {
		return "", false
	}
	return s.Servers[i], true
}

// IsVoter reports whether the node is a voter.
func (s *State) IsVoter(id topology.NodeID) bool { return slices.Contains(s.Voters, id) }

// Entry is a log entry that changes the State. It carries either a command or a new list of voters.
type Entry struct {
	Index   uint64          `json:"index"`
	Term    uint64          `json:"term"`
	Command json.RawMessage `json:"command,omitempty"`
	Servers []Server        `json:"servers,omitempty"`

	// Checkpoints holds the current checkpoints of the partitions that the command claims. A voter fills in the field for
	// its observers, the non-voting nodes that follow its log, because they do not receive checkpoint-only entries.
	Checkpoints []Checkpoint `json:"marks,omitempty"`

	// The remaining fields are results of applying the entry, and are set by the function Next.
	//
	// CheckpointsOnly means that the entry only advances checkpoints. It wakes no goroutine that watches the State, and is
	// not sent to observers.
	CheckpointsOnly bool `json:"-"`
	// Frequent marks a command about jobs. These are so common that most goroutines that watch the State are not woken
	// for them. Only those that have asked for every change are.
	Frequent bool `json:"-"`
	// endedJobs holds the jobs that the entry ended, until the node hands them to the callers that wait for their results.
	endedJobs endedJobBatch
}

// ErrCannotApply means that this release does not understand an entry. The node must stop, because its State would
// diverge from that of the other nodes.
var ErrCannotApply = errors.New("this node cannot apply an entry of the log: upgrade weir")

// Next is the state machine's transition function. It returns the State that results from applying e to s, and does
// not modify s. It also fills in the fields of e that observers (non-voting nodes that follow the log) need.
//
// A non-nil rejection is a normal outcome: the command was invalid in this state, and only Index, the feature version
// and Fences change. A non-nil err means that the entry cannot be applied, and the node must stop.
func Next(s *State, e *Entry) (next *State, rejection, err error) {
	updated := *s
	updated.Version, updated.Index = VersionFirst+s.FeatureVersion, e.Index
	if e.Command == nil {
		updated.applyVoters(e)
		return &updated, nil, nil
	}
	var c Command
	if err := json.Unmarshal(e.Command, &c); err != nil {
		return nil, nil, fmt.Errorf("entry %d: %w: %v", e.Index, ErrCannotApply, err)
	}
	if c.Version != commandVersion {
		return nil, nil, fmt.Errorf("entry %d: %w: its version is %d", e.Index, ErrCannotApply, c.Version)
	}
	if rejection, err = updated.applyCommand(e, c); err != nil {
		return nil, nil, err
	}
	e.Frequent = IsFrequent(c) && updated.FeatureVersion == s.FeatureVersion
	// A cron schedule may submit one job for each scheduled run of a pipeline. The end of that job ends the run, which must
	// wake all watchers of the State.
	if updated.finishRunIfJobEnded(e.endedJobs) {
		e.Frequent = false
	}
	if rejection != nil {
		// Roll back the command, but keep a raised feature version: an older release could not apply this entry, even
		// though it has no effect.
		featureVersion := updated.FeatureVersion
		updated = *s
		updated.Index, updated.FeatureVersion = e.Index, featureVersion
		updated.Version = VersionFirst + featureVersion
		updated.recordFences(c, rejection)
	} else if !e.CheckpointsOnly {
		updated.openReadyJobs() // hands jobs from the backlog to the tap, as far as the pipeline's limits allow
	}
	// If the roster or a graph has changed, update the assignments that are derived from them.
	if updated.Epoch != s.Epoch {
		// Choose the nodes that run the pipelines of State.Processors, and those that check the processors' health.
		updated.assignProcessorNodes()
		updated.pruneEjections()
		updated.pruneShards()
		// Choose the nodes that may store the response cache.
		updated.syncCacheHosts()
		updated.assignOrderedRoles()
		// The claim on a partition whose input has disappeared is "retired": it is set aside with its position. Drop such
		// claims if their tap was deleted, and reactivate them if their node serves the tap again.
		updated.reconcileRetired()
	}
	return &updated, rejection, nil
}

// applyCommand applies c, the decoded command of e. The receiver must be an unpublished copy. The caller discards the
// changes if the command is rejected.
func (s *State) applyCommand(e *Entry, c Command) (rejection, err error) {
	// Schedules reports whether the command involves a cron schedule. Schedules were introduced in the same feature version
	// as the job backlog.
	if c.Schedules() {
		err = s.raiseFeatureVersion(formatversion.Backlogs)
	}
	switch c.Kind {
	case kindNewLeader:
		if s.LogID == 0 { // The first leader of a new log sets the initial feature version.
			err = s.raiseFeatureVersion(c.FeatureVersion)
		}
		s.applyNewLeader(e.Term, c)
	case kindRaiseFeatureVersion:
		err = s.raiseFeatureVersion(c.FeatureVersion)
	case kindAdmit:
		rejection = s.applyAdmit(c.Nodes)
	case kindEvict:
		s.applyEvict(c.IDs, c.Left) // Left: the nodes asked to leave
	case kindDeclareLost:
		s.applyDeclareLost(c.Nodes)
	case kindCreate:
		rejection = s.applyCreate(c.Pipeline)
	case kindApply:
		rejection = s.applyCreateOrUpdate(c.Pipeline, c.At) // At: the pipeline version that the proposer has seen
	case kindRemove:
		rejection = s.applyRemove(c.Name, c.At)
	case kindFinishDrain:
		s.applyFinishDrain(c.Name, c.At)
	case kindPause:
		rejection = s.applyPause(c.Name, c.Role, c.Paused, c.At) // At: the log index that the proposer has seen
	case kindSetNodeUnfit:
		s.applyUnfit(c) // records whether a node is unable to start a role that was shipped to it
	case kindEjectNode:
		err = s.applyEject(c)
	case kindReinstateNode:
		s.applyReinstate(c)
	case kindOfferShardHost:
		err = s.applyHostOffer(c) // a node offers to store shards of a role
	case kindCreateResponseCache:
		err = s.createResponseCache()
	case kindChangeReplicas:
		s.applyReplicaChanges(c)
		// The command also changes the claims on the shards, so observers need their checkpoints (see Entry.Checkpoints). An
		// observer applies those that arrive in the entry. A voter stores the current ones in it, to send to its observers.
		s.applyCheckpoints(e.Checkpoints)
		e.Checkpoints = s.currentCheckpoints(c.Name, shardClaims(c))
	case kindFailPipeline:
		rejection = s.applyFail(c.Name, c.Failure)
	case kindOpenSinkFile:
		rejection = s.applyOpenSinkFile(c.Name, c.Opening) // records that a sink has opened and truncated a file
	case kindClaim:
		if rejection = s.applyClaims(c.Name, c.Claims); rejection == nil {
			s.applyCheckpoints(e.Checkpoints)
			e.Checkpoints = s.currentCheckpoints(c.Name, c.Claims)
		}
	case kindBeginGeneration:
		rejection = s.applyBegin(c.Name, c.Claims)
	case kindCheckpoints:
		// applyCheckpoints returns true if a partition has finished or has a new read history, which all nodes must learn
		// immediately.
		e.CheckpointsOnly = !s.applyCheckpoints(c.Checkpoints)
	case kindResetPartition:
		rejection = s.applyReset(c.Name, c.Claims, c.Gen)
	case kindPatchedCheckpoints, kindPatchedReset:
		err = s.raiseFeatureVersion(formatversion.HistoryPatches)
		rejection = s.applyPatched(e, c)
	case kindRetirePartitions:
		err = s.applyRetire(e, c)
	case kindSubmitJobs:
		rejection = s.applyFencedSubmit(c) // rejects delayed copies of the submissions in State.Fences
	case kindRetryJob:
		rejection = s.applyRetry(c.Name, c.Jobs)
	case kindJobUpdates:
		e.endedJobs, rejection = s.applyJobUpdates(c.Name, c.JobUpdates)
	case kindEnqueueJobs, kindRequeueJobs, kindCancelJobs, kindReleaseJobs:
		e.endedJobs, rejection = s.applyQueueCommand(c)
		err = s.raiseFeatureVersion(formatversion.Backlogs)
	case kindRememberIDs: // From this version on, the IDs of ended jobs are retained to detect resubmissions.
		err = s.raiseFeatureVersion(formatversion.JobIDs)
	case kindReplaceJob:
		err = s.raiseFeatureVersion(formatversion.JobIDs)
		e.endedJobs, rejection = s.applyQueueCommand(c)
	case kindSetFirstDueTime, kindStartDueRun, kindStartRunNow,
		kindDeferRunFailure, kindEndRun:
		rejection = s.applyRunCommand(c) // starts, ends or updates a run of a pipeline with a cron schedule
	case kindRegisterProcessor:
		rejection = s.applyRegister(c.Processor)
	case kindGrantToken:
		rejection = s.applyGrant(c.Token)
	case kindRotateSecret:
		rejection = s.applyRotate(c.Rotation)
	case kindRevokeToken:
		s.applyRevoke(c.Token)
	default:
		return nil, fmt.Errorf("entry %d: %w: its kind is %q", e.Index, ErrCannotApply, c.Kind)
	}
	return rejection, err
}

// applyVoters applies an entry that changes the Raft configuration.
func (s *State) applyVoters(e *Entry) {
	s.Servers, s.ConfigIndex, s.Voters = e.Servers, e.Index, nil
	for _, server := range e.Servers {
		s.Voters = append(s.Voters, server.Node())
	}
	slices.Sort(s.Voters)
}

// applyNewLeader applies the first entry that a new leader proposes. c.IDs holds the leader's node ID.
func (s *State) applyNewLeader(term uint64, c Command) {
	if s.LogID == 0 {
		s.LogID = c.LogID
	}
	if len(c.IDs) != 1 || term <= s.Term {
		return // the leader proposed its first entry twice
	}
	s.Leader, s.Term = c.IDs[0], term
	s.Elections++
}

// Size returns the approximate size of an entry, in bytes.
func (e *Entry) Size() int {
	n := len(e.Command)
	for _, cp := range e.Checkpoints {
		n += len(cp.Partition) + len(cp.Position)
	}
	return n
}
