package node

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"weir/internal/base/tempdir"
	"weir/internal/base/wait"
	"weir/internal/ship"
	"weir/node/api"
	"weir/node/internal/peers"
	"weir/topology"
)

// A long-running pipeline outlives the command that applied it, so the cluster itself must store the pipeline's
// bundle: the files that its roles need, identified by a hash. The shipManager does that on each node. A node may run
// shipped programs only if it has the setting AllowExec, which it announces by the tag topology.TagExec.
//
//  1. The client uploads the bundle to one node.
//  2. Before the pipeline is applied, that node asks all other nodes with AllowExec to fetch a copy.
//  3. Each node pins the bundle against cache eviction for as long as a pipeline refers to it.
//
// A node without AllowExec fetches nothing. It stores what was uploaded to it, and lets other nodes download that, but
// never unpacks it.

const (
	// uploadPinDuration is how long an uploaded bundle is protected from eviction while no pipeline refers to it. It
	// covers the time until the apply that follows the upload.
	uploadPinDuration = 2 * time.Minute
	// minPinRetryDelay and maxPinRetryDelay bound the backoff between attempts to fetch a pipeline's bundle.
	minPinRetryDelay, maxPinRetryDelay = time.Second, time.Minute
)

// registerRoutes adds the HTTP routes for uploading files. Both require the admin permission, api.RightAdmin.
func (sh *shipManager) registerRoutes(routes *api.Table) {
	type knownFilesRequest struct {
		Pipeline string `path:"pipeline"`
		Body     api.FileHashes
	}
	api.Add(routes, api.RightAdmin, "POST /v1/pipelines/{pipeline}/files/known", "List the files that the node already has, which need no upload",
		func(_ context.Context, in *knownFilesRequest) (*api.Answer[api.FileHashes], error) {
			return api.Reply(api.FileHashes{Hashes: append([]string{}, sh.store.CachedHashes(in.Body.Hashes)...)}, nil)
		})
	// AddStream registers a route that may send several responses.
	api.AddStream(routes, api.RightAdmin, "POST /v1/pipelines/{pipeline}/files", "Upload the files that a pipeline ships", sh.handleUpload)
}

// handleUpload stores an uploaded bundle, and sends the result once other nodes have a copy too. Until then it sends
// empty keep-alive responses.
func (sh *shipManager) handleUpload(ctx context.Context, in *api.Upload, send func(...api.Uploaded) error) error {
	// Import does not interrupt a blocked read when ctx ends, so call in.Stop then, which aborts reading the request body.
	stop := context.AfterFunc(ctx, in.Stop)
	hash, release, err := sh.store.Import(ctx, in)
	if stop(); errors.Is(err, ship.ErrRejected) {
		return api.BadConfig.Errorf("node %s: %v", sh.self.ID, err)
	} else if err != nil {
		return api.Unavailable.Errorf("node %s: %v", sh.self.ID, err)
	}
	time.AfterFunc(uploadPinDuration, release)
	return api.SendWhenDone(send, func() (api.Uploaded, error) { return sh.replicateBundle(ctx, hash), nil })
}

// replicateBundle makes all other nodes with AllowExec fetch and pin a bundle. In the result, Nodes lists those that have
// it, and Faults has an error message for each of the others.
func (sh *shipManager) replicateBundle(ctx context.Context, hash string) api.Uploaded {
	out := api.Uploaded{Bundle: hash, Nodes: []string{string(sh.self.ID)}}
	var mu sync.Mutex
	var group sync.WaitGroup
	for _, n := range sh.consensus.State().Roster {
		if n.ID == sh.self.ID || !slices.Contains(n.Tags, topology.TagExec) {
			continue
		}
		group.Go(func() { // bounded by ctx, and by the fetch timeout of the peer's store
			// Send an RPC to the node, which serves it in handlePinRequest.
			_, err := peers.AskOne[struct{}](ctx, sh.peers, n.ID, "ship/keep", hash)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				out.Faults = append(out.Faults, fmt.Sprintf("%s did not get the files: %v", n.ID, err))
			} else {
				out.Nodes = append(out.Nodes, string(n.ID))
			}
		})
	}
	group.Wait()
	slices.Sort(out.Faults)
	return out
}

// handlePinRequest serves the RPC "ship/keep". It fetches the bundle, and pins it for uploadPinDuration.
func (sh *shipManager) handlePinRequest(ctx context.Context, hash string) (struct{}, error) {
	if !sh.cfg.AllowExec {
		return struct{}{}, errors.New("it runs without --allow-exec")
	}
	release, err := sh.store.Pin(ctx, hash)
	if err == nil {
		time.AfterFunc(uploadPinDuration, release)
	}
	return struct{}{}, err
}

// pinBundles protects the bundles of all long-running pipelines from cache eviction until ctx is done. A node with
// AllowExec also fetches missing bundles, even for roles that it does not serve. Each bundle has its own goroutine.
func (sh *shipManager) pinBundles(ctx context.Context) error {
	if !sh.isSimulated() {
		sh.store.RemoveAbandoned(ctx) // what a crash has left in the cache
		tempdir.RemoveAbandoned()
	}
	var group sync.WaitGroup
	defer group.Wait()
	pinned := make(map[string]context.CancelFunc)
	return wait.Until(ctx, sh.consensus.Changed, func() bool {
		wanted := make(map[string]bool)
		for _, p := range sh.consensus.State().Pipelines {
			// A pipeline with an Owner belongs to the temporary node of a command such as weir run, and is not long-running.
			if p.Owner != "" {
				continue
			}
			wanted[p.Bundle] = true
			// p.Leaving holds the roles that an update has removed. They still need their old bundle while they drain.
			for _, r := range p.Leaving.Roles {
				wanted[r.Bundle] = true
			}
		}
		maps.DeleteFunc(pinned, func(hash string, cancel context.CancelFunc) bool {
			if !wanted[hash] {
				cancel()
			}
			return !wanted[hash]
		})
		for hash := range wanted {
			if hash != "" && pinned[hash] == nil {
				pinCtx, cancel := context.WithCancel(ctx)
				pinned[hash] = cancel
				group.Go(func() { sh.pinBundle(pinCtx, hash) }) // stopped by cancel
			}
		}
		return false
	})
}

// pinBundle pins one bundle until ctx is done, and retries with backoff while the bundle is unavailable. Failures are
// not logged here, because a role that needs the bundle reports why it is missing.
func (sh *shipManager) pinBundle(ctx context.Context, hash string) {
	// sh.store and sh.localStore access the same cache directory, but only sh.store fetches missing files from peers.
	store := sh.localStore
	if sh.cfg.AllowExec {
		store = sh.store
	}
	for backoff := (wait.Backoff{Min: minPinRetryDelay, Max: maxPinRetryDelay}); ctx.Err() == nil; _ = wait.Sleep(ctx, backoff.Next()) {
		// A node that fetches nothing can pin only what it already has. Check that first, because even a failed Pin would create
		// the cache directory on a node that has no use for one.
		if !sh.cfg.AllowExec && len(store.CachedHashes([]string{hash})) == 0 {
			continue
		}
		if release, err := store.Pin(ctx, hash); err == nil {
			<-ctx.Done()
			release()
		}
	}
}
