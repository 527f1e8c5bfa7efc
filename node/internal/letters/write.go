package letters

import (
	"context"
	"errors"
	"slices"

	"weir/internal/base/wait"
	"weir/internal/dead"
	"weir/internal/failure/reasoncode"
	"weir/node/internal/peers"
	"weir/topology"
)

// Dead letters are stored by group commit. All that arrive while one batch is being stored form the next batch, which
// shares one transaction, and one request if another node stores it. There is no background writer: the goroutine of
// one of the waiting dead letters stores the batch.

// maxBatchLetters and maxBatchBytes limit a batch. Dead letters have random IDs, so they land on different pages of the
// store's database, and a transaction touches about 10 KiB for each.
const (
	maxBatchLetters = 1024
	maxBatchBytes   = 4 << 20
)

// errNoStorageNode means that no node can store a dead letter.
var errNoStorageNode = reasoncode.Errorf(reasoncode.NoStorageNode,
	"no node has a data directory: start one of this cluster with --data-dir")

// pendingWrite is a dead letter that is waiting to be stored.
type pendingWrite struct {
	wireLetter               // the dead letter with its encoded record
	done       chan struct{} // closed when id or err is set
	id         string
	err        error
}

// tryStore makes one attempt to store a dead letter, and returns its ID.
//
// A pipeline belongs either to the cluster or to a CLI command such as "weir run --join", which error messages call the
// pipeline's caller. Such a command has its own temporary node, which stores all dead letters of its pipeline and no
// others. On that node, ls.OwnPipeline names the pipeline.
func (ls *Letters) tryStore(ctx context.Context, letter wireLetter) (id string, err error) {
	cliNode, err := ls.commandNodeOf(letter.Letter.Pipeline)
	if err != nil {
		return "", err
	}
	if cliNode != "" && cliNode != ls.Self {
		reqCtx, cancel := context.WithTimeout(ctx, storeTimeoutFor(letter))
		defer cancel()
		return peers.AskOne[string](reqCtx, ls.Peers, cliNode, "dead/keep", letter) // an RPC, which handleStore serves
	}
	w := &pendingWrite{wireLetter: letter, done: make(chan struct{})}
	// Queue the write, and wait until this or another goroutine has stored its batch, or until ctx is done.
	ls.writeQueue.Do(ctx, w, w.done, func(batch []*pendingWrite) { ls.commitBatch(ctx, batch) })
	if !wait.Poll(w.done) { // Poll checks the channel without blocking.
		return "", context.Cause(ctx)
	}
	return w.id, w.err
}

// commandNodeOf returns the node of the CLI command that runs a pipeline. It returns "" if the pipeline belongs to the
// cluster.
func (ls *Letters) commandNodeOf(pipeline string) (topology.NodeID, error) {
	if ls.State == nil {
		return "", nil
	}
	p, known := ls.State().Pipeline(pipeline)
	// When a CLI command runs a pipeline again, the name gets a suffix, which FirstPass strips. An unknown name with such a
	// suffix therefore belonged to a command that has ended.
	if !known && pipeline != topology.FirstPass(pipeline) {
		return "", errors.New("the command that ran the pipeline has exited")
	}
	return p.Owner, nil // the node of the command, if there is one
}

// newBatchLimiter returns a function that accepts writes until a batch is full. It always accepts the first one.
func newBatchLimiter() func(*pendingWrite) bool {
	count, bytes := 0, 0
	return func(w *pendingWrite) bool {
		count, bytes = count+1, bytes+len(w.Record)
		return count == 1 || count <= maxBatchLetters && bytes <= maxBatchBytes
	}
}

// commitBatch stores a batch, and reports the outcome to each of its writers.
func (ls *Letters) commitBatch(ctx context.Context, batch []*pendingWrite) {
	letters := make([]wireLetter, len(batch))
	for i, w := range batch {
		letters[i] = w.wireLetter
	}
	ids, err := ls.storeAnywhere(ctx, letters)
	for i, w := range batch {
		if w.err = err; i < len(ids) {
			w.id = ids[i]
		}
		close(w.done)
	}
}

// storeAnywhere stores dead letters on this node if it accepts them. Otherwise it tries the node that stored the last
// batch, then the voters, and then all other nodes.
func (ls *Letters) storeAnywhere(ctx context.Context, letters []wireLetter) (ids []string, err error) {
	if ls.Store != nil {
		ids, err = ls.handleStoreBatch(ctx, letters)
		// The node of a CLI command never hands its dead letters to another node.
		if err != errNoStorageNode || ls.OwnPipeline != "" {
			return ids, err
		}
	}
	s := ls.State()
	ls.mu.Lock()
	nodes := slices.Concat([]topology.NodeID{ls.lastOwner}, s.Voters) // lastOwner stored the last batch
	ls.mu.Unlock()
	for _, node := range s.Roster {
		nodes = append(nodes, node.ID)
	}
	err = errNoStorageNode
	tried := map[topology.NodeID]bool{ls.Self: true, "": true}
	for _, peer := range nodes {
		if _, inRoster := s.Node(peer); tried[peer] || !inRoster {
			continue
		}
		tried[peer] = true
		ids, peerErr := ls.storeOnPeer(ctx, peer, letters)
		if peerErr == nil {
			ls.mu.Lock()
			ls.lastOwner = peer
			ls.mu.Unlock()
			return ids, nil
		}
		if reasoncode.Of(peerErr) != reasoncode.NoStorageNode {
			err = peerErr // more informative than the fact that a node has no disk
		}
	}
	return nil, err
}

// storeOnPeer has another node store dead letters.
func (ls *Letters) storeOnPeer(ctx context.Context, to topology.NodeID, letters []wireLetter) (ids []string, err error) {
	ctx, cancel := context.WithTimeout(ctx, storeTimeoutFor(letters...))
	defer cancel()
	return peers.AskOne[[]string](ctx, ls.Peers, to, "dead/keep-all", letters)
}

// handleStore serves the RPC "dead/keep", which stores one dead letter on the node of a CLI command.
func (ls *Letters) handleStore(ctx context.Context, letter wireLetter) (id string, err error) {
	ids, err := ls.handleStoreBatch(ctx, []wireLetter{letter})
	if err != nil {
		return "", err
	}
	return ids[0], nil
}

// handleStoreBatch stores dead letters on this node, for itself or for the RPC "dead/keep-all". It rejects them if the
// node has no store or is about to leave, or if it belongs to a CLI command that runs another pipeline. An ephemeral node
// also rejects the cluster's dead letters while some persistent node can store them.
func (ls *Letters) handleStoreBatch(ctx context.Context, batch []wireLetter) (ids []string, err error) {
	isOtherPipeline := func(w wireLetter) bool { return ls.OwnPipeline != "" && w.Letter.Pipeline != ls.OwnPipeline }
	if ls.Store == nil || slices.ContainsFunc(batch, isOtherPipeline) {
		return nil, errNoStorageNode
	}
	// candidateSuccessors returns the other nodes that can store the cluster's dead letters.
	if ls.Ephemeral && ls.OwnPipeline == "" && len(ls.candidateSuccessors(isPersistent)) > 0 || !ls.beginWrite() {
		return nil, errNoStorageNode
	}
	defer ls.endWrite()
	if len(batch) == 0 {
		return nil, nil
	}
	letters, contents := make([]dead.Letter, len(batch)), make([]dead.Content, len(batch))
	for i, w := range batch {
		letters[i] = w.Letter
		if contents[i], err = dead.Decode(w.Record); err != nil {
			return nil, err
		}
		missingPath, unpin := ls.Store.PinFile(contents[i].Header)
		defer unpin()
		if missingPath != "" {
			if err := ls.saveFile(ctx, w, contents[i].Header, missingPath); err != nil {
				return nil, err
			}
		}
	}
	if ids, err = ls.Store.PutAll(letters, contents); err == nil {
		ls.markChanged(ids...)
	}
	return ids, err
}

// beginWrite reports whether this node still accepts dead letters. If so, the caller must call endWrite afterwards.
func (ls *Letters) beginWrite() bool {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if !ls.writesClosed {
		ls.activeWrites++
	}
	return !ls.writesClosed
}

func (ls *Letters) endWrite() {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	ls.activeWrites--
}
