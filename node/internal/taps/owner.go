package taps

// Nodes on one machine may have the same files as the input of a tap that is not declared shared. They read those files once
// between them, by naming their partitions alike: OWNER:PATH, with the Owner of the node that was first. The claim of such a
// partition then selects the reader, and another node claims it when the holder has left the roster or restarted.
//
// A node chooses the owner when its tap first starts, after asking the role's other nodes for their input and their owner:
//
//  1. If the log has claims under the owner that the node had before, it keeps that one, so that nothing is read again.
//  2. Otherwise it takes the owner of a node with the same input.
//  3. Otherwise it takes its own name, unless a node with the same input and a lower ID is still choosing.
//
// Both nodes of a pair are in the roster before they ask, so at least one asks the other. A request from a lower ID makes a node
// that is still choosing ask again. Two nodes that reach each other therefore never both take step 3. A node that does not
// respond counts as having other input: reading twice is better than not reading.

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"weir/consensus/state"
	"weir/internal/roleconfig"
	"weir/node/internal/membership"
	"weir/topology"
)

const (
	// inputQueryTimeout is how long a node may take to describe its input.
	inputQueryTimeout = time.Second
	// silentPeerPatience is how long step 3 waits for a node that does not respond. A dead node leaves the roster sooner.
	silentPeerPatience = 20 * time.Second
	// ownerFile is the name of the role's file that holds the owner, if that is not the node's own name.
	ownerFile = "owner"

	reasonSharedUnstated = "its files are on a network file system, and the role has several nodes: set shared: true to read them once, " +
		"or shared: false to read them on each node, and start the node again"
)

// InputReport is what two nodes of a tap exchange in order to find out whether they have the same input.
type InputReport struct {
	Key   roleconfig.Key
	Node  topology.NodeID
	Paths string
	Site  string
	Owner string // "" while the node is choosing
}

func (r InputReport) hasSameInput(other InputReport) bool {
	return r.Site != "" && r.Site == other.Site && r.Paths == other.Paths
}

// ownerChoice is this node's choice of the owner for one tap. It outlasts restarts of the role.
type ownerChoice struct {
	mu         sync.Mutex
	input      *roleconfig.LocalInput
	owner      string            // "" until chosen
	lowerPeers []topology.NodeID // the nodes with the same input and a lower ID that have asked since the last round began
}

// AnswerInput is the handler of the peer call behind NodeConfig.AskInputs. The result is zero unless the tap has started here.
func (env *Env) AnswerInput(_ context.Context, peer InputReport) (InputReport, error) {
	stored, hasStarted := env.ownerChoices.Load(peer.Key)
	if !hasStarted {
		return InputReport{}, nil
	}
	choice := stored.(*ownerChoice)
	own := choice.describe(peer.Key, env.Self.ID)
	choice.mu.Lock()
	defer choice.mu.Unlock()
	if own.Owner = choice.owner; own.hasSameInput(peer) {
		choice.input.HasStandby.Store(true)
		if peer.Node < own.Node && !slices.Contains(choice.lowerPeers, peer.Node) {
			choice.lowerPeers = append(choice.lowerPeers, peer.Node)
		}
	}
	return own, nil
}

// describe returns this node's report, without the owner.
func (c *ownerChoice) describe(key roleconfig.Key, self topology.NodeID) InputReport {
	c.mu.Lock()
	input := c.input
	c.mu.Unlock()
	return InputReport{Key: key, Node: self, Paths: input.Paths, Site: input.Site()}
}

// chooseOwner sets t.owner. If the tap stops reading first, that remains the node's own name, and nothing is claimed under it.
func (t *Reader) chooseOwner() error {
	input := t.Role.LocalInput
	t.owner = t.Owner
	if input == nil || t.caps.ReadsOnce {
		return nil
	}
	stored, _ := t.ownerChoices.LoadOrStore(t.Key, &ownerChoice{input: input})
	choice := stored.(*ownerChoice)
	choice.mu.Lock()
	input.HasStandby.CompareAndSwap(false, choice.input.HasStandby.Load())
	choice.input = input
	owner := choice.owner
	choice.mu.Unlock()
	if owner != "" {
		t.owner = owner
		return nil
	}
	remembered, err := os.ReadFile(t.roleFilePath(ownerFile))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	previous := cmp.Or(string(remembered), t.Owner)
	defer t.setBlockedReason("")
	for start := time.Now(); ; {
		changed := t.Consensus.Changed()
		if owner = t.tryChooseOwner(choice, previous, time.Since(start) < silentPeerPatience); owner != "" {
			break
		}
		select {
		case <-changed:
		case <-time.After(minRetryDelay):
		case <-t.ReadCtx.Done():
			t.ownerChoices.Delete(t.Key) // Other nodes must not wait for this one.
			return nil
		}
	}
	if t.owner = owner; owner == previous {
		return nil
	}
	return t.storeRoleFile(ownerFile, owner)
}

// tryChooseOwner makes one round of requests, and returns the owner that it has stored in choice, or "".
func (t *Reader) tryChooseOwner(choice *ownerChoice, previous string, awaitsSilent bool) string {
	s := t.Consensus.State()
	p, _ := s.Pipeline(t.Key.Pipeline)
	choice.mu.Lock()
	input, ids := choice.input, choice.lowerPeers
	choice.lowerPeers = nil
	choice.mu.Unlock()
	for _, n := range s.Roster {
		if n.ID != t.Self.ID && p.ServedBy(n, t.Key.Role) && !slices.Contains(ids, n.ID) {
			ids = append(ids, n.ID)
		}
	}
	facts := ownerFacts{
		self: choice.describe(t.Key, t.Self.ID), ownName: t.Owner, boot: t.Self.Boot, previous: previous, claims: claimsOfOwner(p, t.Key.Role, previous),
	}
	isAmbiguous := len(ids) > 0 && input.IsOnNetwork()
	switch {
	case len(facts.claims) == 0 && !membership.IsCurrent(s, t.Self):
		t.setBlockedReason(reasonNoLeader)
		return ""
	case len(facts.claims) == 0 && isAmbiguous:
		t.setBlockedReason(reasonSharedUnstated)
		return ""
	}
	t.setBlockedReason("")
	var silent []topology.NodeID
	facts.peers, silent = t.AskInputs(t.ReadCtx, ids, facts.self, inputQueryTimeout+t.Slack())
	facts.mayHaveUnknownPeer = awaitsSilent && len(silent) > 0 || t.ReadCtx.Err() != nil
	owner := decideOwner(facts)

	choice.mu.Lock()
	if isNew := len(facts.claims) == 0 && owner == t.Owner; isNew && len(choice.lowerPeers) > 0 {
		owner = ""
	}
	choice.owner = owner
	choice.mu.Unlock()
	if owner == "" {
		return ""
	}

	twins, log := facts.twins(), t.Log.With("pipeline", t.Key.Pipeline, "role", t.Key.Role)
	input.HasStandby.CompareAndSwap(false, len(twins) > 0 || owner != t.Owner)
	if isAmbiguous || slices.ContainsFunc(twins, func(r InputReport) bool { return r.Owner != "" && r.Owner != owner }) {
		log.Warn("other nodes may read the same files, each from its stored position: set shared: true to read them once, or shared: false")
	}
	if holder, isHeld := facts.holder(); isHeld && owner == previous && holder.Paths != input.Paths {
		log.Warn("the tap waits for a node that still reads its earlier path: start that one with the same file, or set shared: false", "peer", holder.Node)
	}
	return owner
}

// claimsOfOwner returns the claims of a tap's local partitions that belong to owner, including the retired ones.
func claimsOfOwner(p state.Pipeline, role, owner string) []state.Claim {
	return slices.DeleteFunc(slices.Concat(p.Claims, p.Retired.Claims), func(c state.Claim) bool {
		return c.Role != role || c.Shared || c.Successor != owner && !strings.HasPrefix(c.Partition, owner+":")
	})
}

// ownerFacts is what a node knows after one round of requests.
type ownerFacts struct {
	self     InputReport
	ownName  string // NodeConfig.Owner
	boot     uint64
	previous string        // the owner before the node started, or ownName
	claims   []state.Claim // those of previous
	peers    map[topology.NodeID]InputReport

	mayHaveUnknownPeer bool // a node has not responded, and may yet
}

// twins returns the reports of the nodes with the same input, by ascending ID.
func (f ownerFacts) twins() (twins []InputReport) {
	for _, id := range slices.Sorted(maps.Keys(f.peers)) {
		if f.self.hasSameInput(f.peers[id]) {
			twins = append(twins, f.peers[id])
		}
	}
	return twins
}

// holder returns the report of another node that holds a claim of the previous owner, and still has that owner.
func (f ownerFacts) holder() (InputReport, bool) {
	for _, c := range f.claims {
		if r := f.peers[c.Holder]; r.Owner == f.previous {
			return r, true
		}
	}
	return InputReport{}, false
}

// decideOwner returns the owner that the node takes, or "" if it must ask again.
func decideOwner(f ownerFacts) string {
	// The node has moved to another machine or directory since it shared the owner with the holder. Its files are not being read.
	// Nodes without a data directory are all named after their machine, so different paths are no sign of that for them.
	holder, isHeld := f.holder()
	isNamedAfterMachine := f.ownName != string(f.self.Node)
	hasMoved := isHeld && holder.Site != f.self.Site && (holder.Paths == f.self.Paths || !isNamedAfterMachine)
	twins := f.twins()
	decided := slices.IndexFunc(twins, func(r InputReport) bool { return r.Owner != "" })
	switch {
	case len(f.claims) > 0 && !hasMoved:
		return f.previous
	case decided >= 0:
		return twins[decided].Owner
	case f.mayHaveUnknownPeer, len(twins) > 0 && twins[0].Node < f.self.Node:
		return ""
	case hasMoved && f.previous == f.ownName:
		return f.ownName + "." + strconv.FormatUint(f.boot, 10)
	}
	return f.ownName
}

// isStandby reports whether another node with the same local input holds c, so that this node must leave it alone.
func (t *Reader) isStandby(s *state.State, c state.Claim) bool {
	input := t.Role.LocalInput
	return input != nil && input.HasStandby.Load() && c.Holder != t.Self.ID && membership.IsHolderActive(s, c) && (c.Successor == "" || c.Successor == t.owner)
}
