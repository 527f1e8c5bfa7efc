package letters

import (
	"context"
	"errors"
	"slices"

	"weir/internal/base/wait"
	"weir/node/api"
	"weir/node/dead"
	"weir/node/peers"
	"weir/topology"
)

// Letters are stored in groups: all that have come while the last group was stored share one transaction, and one call where another node
// keeps them. The goroutine of any letter that waits stores the next group.

// groupLetters and groupBytes end a group. A transaction holds some 10 KiB of pages for each letter, since ids are random.
const (
	groupLetters = 1024
	groupBytes   = 4 << 20
)

// errNoKeeper is why no node can store a letter.
var errNoKeeper = errors.New("no node has a data dir: start one of this cluster with --data-dir")

// queued is a letter that waits to be stored.
type queued struct {
	encoded
	done chan struct{} // closed when id or err is set
	id   string
	err  error
}

// keep is one try to store a letter.
func (ls *Letters) keep(ctx context.Context, b encoded) (id string, err error) {
	owner, err := ls.owner(b.Letter.Pipeline)
	if err != nil {
		return "", err
	}
	if owner != "" && owner != ls.Self {
		asking, cancel := context.WithTimeout(ctx, keepWait)
		defer cancel()
		return peers.AskOne[string](asking, ls.Peers, owner, "dead/keep", b)
	}
	q := &queued{encoded: b, done: make(chan struct{})}
	ls.queue.Do(ctx, q, q.done, func(group []*queued) { ls.keepGroup(ctx, group) })
	if !wait.Poll(q.done) {
		return "", context.Cause(ctx)
	}
	return q.id, q.err
}

// owner returns the caller that keeps the letters of a pipeline, or "" if the cluster keeps them.
func (ls *Letters) owner(pipeline string) (topology.NodeID, error) {
	if ls.State == nil {
		return "", nil
	}
	p, known := ls.State().Pipeline(pipeline)
	if !known && pipeline != topology.FirstPass(pipeline) {
		return "", errors.New("the run of its caller has ended")
	}
	return p.Owner, nil
}

// nextGroup admits the oldest letters that fit into a group, and at least one.
func nextGroup() func(*queued) bool {
	count, bytes := 0, 0
	return func(q *queued) bool {
		count, bytes = count+1, bytes+len(q.Record)
		return count == 1 || count <= groupLetters && bytes <= groupBytes
	}
}

// keepGroup stores letters, and tells each what has come of it.
func (ls *Letters) keepGroup(ctx context.Context, group []*queued) {
	bs := make([]encoded, len(group))
	for i, q := range group {
		bs[i] = q.encoded
	}
	ids, err := ls.deliver(ctx, bs)
	for i, q := range group {
		if q.err = err; i < len(ids) {
			q.id = ids[i]
		}
		close(q.done)
	}
}

// deliver stores letters on this node if that takes them. Otherwise it asks the node that stored the last ones, then the voters,
// then all others.
func (ls *Letters) deliver(ctx context.Context, bs []encoded) (ids []string, err error) {
	if ls.Store != nil {
		ids, err = ls.answerKeepAll(ctx, bs)
		if err != errNoKeeper || ls.OwnPipeline != "" {
			return ids, err
		}
	}
	s := ls.State()
	ls.mu.Lock()
	nodes := slices.Concat([]topology.NodeID{ls.keeper}, s.Voters)
	ls.mu.Unlock()
	for _, node := range s.Roster {
		nodes = append(nodes, node.ID)
	}
	err = errNoKeeper
	asked := map[topology.NodeID]bool{ls.Self: true, "": true}
	for _, to := range nodes {
		if _, admitted := s.Node(to); asked[to] || !admitted {
			continue
		}
		asked[to] = true
		ids, failed := ls.askToKeep(ctx, to, bs)
		if failed == nil {
			ls.mu.Lock()
			ls.keeper = to
			ls.mu.Unlock()
			return ids, nil
		}
		if refused, ok := errors.AsType[*api.Error](failed); !ok || refused.Text != errNoKeeper.Error() {
			err = failed // says more than that a node has no disk
		}
	}
	return nil, err
}

// askToKeep has another node store letters. A node of an older release takes one a call.
func (ls *Letters) askToKeep(ctx context.Context, to topology.NodeID, bs []encoded) (ids []string, err error) {
	if len(bs) > 1 {
		asking, cancel := context.WithTimeout(ctx, keepWait)
		defer cancel()
		if ids, err = peers.AskOne[[]string](asking, ls.Peers, to, "dead/keep-all", bs); !peers.Unknown(err) {
			return ids, err
		}
	}
	for _, b := range bs {
		asking, cancel := context.WithTimeout(ctx, keepWait)
		id, err := peers.AskOne[string](asking, ls.Peers, to, "dead/keep", b)
		cancel()
		if err != nil {
			return nil, err
		}
		ids = append(ids, id)
	}
	return ids, nil
}

// answerKeep stores a letter on this node.
func (ls *Letters) answerKeep(ctx context.Context, b encoded) (id string, err error) {
	ids, err := ls.answerKeepAll(ctx, []encoded{b})
	if err != nil {
		return "", err
	}
	return ids[0], nil
}

// answerKeepAll stores letters on this node. It refuses them if it leaves, or if it is ephemeral and a lasting node has a disk.
func (ls *Letters) answerKeepAll(_ context.Context, bs []encoded) (ids []string, err error) {
	foreign := func(b encoded) bool { return ls.OwnPipeline != "" && b.Letter.Pipeline != ls.OwnPipeline }
	if ls.Store == nil || slices.ContainsFunc(bs, foreign) {
		return nil, errNoKeeper
	}
	if ls.Ephemeral && ls.OwnPipeline == "" && len(ls.keepersThat(lasting)) > 0 || !ls.beginStoring() {
		return nil, errNoKeeper
	}
	defer ls.endStoring()
	if len(bs) == 0 {
		return nil, nil
	}
	letters, contents := make([]dead.Letter, len(bs)), make([]dead.Content, len(bs))
	for i, b := range bs {
		letters[i] = b.Letter
		if contents[i], err = dead.Decode(b.Record); err != nil {
			return nil, err
		}
	}
	if ids, err = ls.Store.PutAll(letters, contents); err == nil {
		ls.note(ids...)
	}
	return ids, err
}

// beginStoring reports whether this node still takes letters. If so, the caller must call endStoring.
func (ls *Letters) beginStoring() bool {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if !ls.closed {
		ls.storing++
	}
	return !ls.closed
}

func (ls *Letters) endStoring() {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	ls.storing--
}
