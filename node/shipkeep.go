package node

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"weir/internal/base/wait"
	"weir/internal/ship"
	"weir/node/api"
	"weir/node/peers"
	"weir/topology"
)

// The files of pipelines that stay. A client uploads them to one node, which has others keep a copy before the pipeline is applied.
// A node without AllowExec fetches nothing. It keeps and serves what was uploaded to it, and never unpacks that.

const (
	// uploadKept is how long files are safe from eviction while no pipeline names them: until the apply that follows.
	uploadKept = 2 * time.Minute
	// keepRetryMin and keepRetryMax are the pauses between tries to get the files of a pipeline.
	keepRetryMin, keepRetryMax = time.Second, time.Minute
)

// routes adds the upload.
func (sh *shipping) routes(t *api.Table) {
	type asked struct {
		Pipeline string `path:"pipeline"`
		Body     api.FileHashes
	}
	api.Add(t, api.RightAdmin, "POST /v1/pipelines/{pipeline}/files/known", "List the files that the node already has, which need no upload",
		func(_ context.Context, in *asked) (*api.Answer[api.FileHashes], error) {
			return api.Reply(api.FileHashes{Hashes: append([]string{}, sh.store.CachedHashes(in.Body.Hashes)...)}, nil)
		})
	api.AddStream(t, api.RightAdmin, "POST /v1/pipelines/{pipeline}/files", "Upload the files that a pipeline ships", sh.upload)
}

// upload takes a bundle, and answers when other nodes have it too.
func (sh *shipping) upload(ctx context.Context, in *api.Upload, tell func(...api.Uploaded) error) error {
	stop := context.AfterFunc(ctx, in.Stop)
	hash, release, err := sh.store.Import(ctx, in)
	if stop(); errors.Is(err, ship.ErrRejected) {
		return api.BadConfig.Errorf("node %s: %v", sh.self.ID, err)
	} else if err != nil {
		return api.Unavailable.Errorf("node %s: %v", sh.self.ID, err)
	}
	time.AfterFunc(uploadKept, release)
	done := make(chan api.Uploaded, 1)           // length 1: we may be telling
	go func() { done <- sh.spread(ctx, hash) }() // ended by ctx
	for {
		select {
		case kept := <-done:
			return tell(kept)
		case <-time.After(api.TellEvery):
			_ = tell() // if the client has gone, ctx ends
		}
	}
}

// spread has all other nodes with AllowExec keep a bundle.
func (sh *shipping) spread(ctx context.Context, hash string) api.Uploaded {
	out := api.Uploaded{Bundle: hash, Nodes: []string{string(sh.self.ID)}}
	var mu sync.Mutex
	var group sync.WaitGroup
	for _, n := range sh.consensus.State().Roster {
		if n.ID == sh.self.ID || !slices.Contains(n.Tags, topology.TagExec) {
			continue
		}
		group.Go(func() { // ended by ctx, or by the patience of the other's store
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

func (sh *shipping) answerKeep(ctx context.Context, hash string) (struct{}, error) {
	if !sh.cfg.AllowExec {
		return struct{}{}, errors.New("it runs without --allow-exec")
	}
	release, err := sh.store.Pin(ctx, hash)
	if err == nil {
		time.AfterFunc(uploadKept, release)
	}
	return struct{}{}, err
}

// keep keeps the files of all pipelines that stay from eviction, until ctx is done. A node with AllowExec fetches those that it lacks,
// also for roles that it does not serve. It has a goroutine for each bundle.
func (sh *shipping) keep(ctx context.Context) error {
	var group sync.WaitGroup
	defer group.Wait()
	kept := make(map[string]context.CancelFunc)
	return wait.Until(ctx, sh.consensus.Changed, func() bool {
		wanted := make(map[string]bool)
		for _, p := range sh.consensus.State().Pipelines {
			if p.Owner != "" {
				continue
			}
			wanted[p.Bundle] = true
			for _, r := range p.Leaving.Roles {
				wanted[r.Bundle] = true
			}
		}
		maps.DeleteFunc(kept, func(hash string, cancel context.CancelFunc) bool {
			if !wanted[hash] {
				cancel()
			}
			return !wanted[hash]
		})
		for hash := range wanted {
			if hash != "" && kept[hash] == nil {
				holding, cancel := context.WithCancel(ctx)
				kept[hash] = cancel
				group.Go(func() { sh.hold(holding, hash) }) // ended by cancel
			}
		}
		return false
	})
}

// hold keeps one bundle until ctx is done. A role that needs it says why it is missing.
func (sh *shipping) hold(ctx context.Context, hash string) {
	store := sh.cached
	if sh.cfg.AllowExec {
		store = sh.store
	}
	for pause := (wait.Backoff{Min: keepRetryMin, Max: keepRetryMax}); ctx.Err() == nil; _ = wait.Sleep(ctx, pause.Next()) {
		if !sh.cfg.AllowExec && len(store.CachedHashes([]string{hash})) == 0 { // Keep would make a cache
			continue
		}
		if release, err := store.Pin(ctx, hash); err == nil {
			<-ctx.Done()
			release()
		}
	}
}
