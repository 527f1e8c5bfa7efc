package fullbackup

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"net"
	"slices"

	"weir/internal/backupfile"
	"weir/internal/dead"
	"weir/internal/roleconfig"
	"weir/internal/state/store"
	"weir/node/internal/quiesce"
)

// participant is what one backup holds on one node.
type participant struct {
	*Service
	releases  []func()                   // end the holds
	snapshots map[string]*store.Snapshot // by shardName
	letterIDs []string
	files     fileSpool
}

// Serve handles the stream from a coordinator.
func (s *Service) Serve(ctx context.Context, conn net.Conn) {
	p := &participant{Service: s, snapshots: make(map[string]*store.Snapshot)}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	defer context.AfterFunc(s.cfg.Shards.Lifetime(), func() { conn.Close() })() // An open snapshot would keep the node from stopping.
	defer func() {
		p.release()
		p.files.close()
		for _, snapshot := range p.snapshots {
			snapshot.Close()
		}
	}()
	for in := (timeoutReader{conn, holdTimeout}); ; {
		var req request
		if readMessage(in, &req) != nil {
			return
		}
		if req.Op == opRelease {
			in.timeout = 0 // Other nodes may export for any time before this one.
		} else if req.Op == opSettle {
			in.timeout = holdTimeout
		}
		resp, err := p.handle(ctx, req, conn)
		if err != nil {
			resp.Error = err.Error()
		}
		if writeMessage(conn, resp) != nil {
			return
		}
	}
}

func (p *participant) handle(ctx context.Context, req request, w io.Writer) (resp response, err error) {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	switch req.Op {
	case opSettle:
		resp.InFlight = p.settle(ctx, req)
	case opCopyFiles:
		err = p.copyNodeFiles(ctx, req.Pipelines)
	case opSnapshot:
		err = p.takeSnapshots(ctx, req.Shards, req.Letters)
	case opRelease:
		p.release()
	case opExportLetters:
		err = export(w, func(add addSection) error { return exportLetters(p.cfg.DeadStore, p.letterIDs, add) })
	case opExportShards:
		err = export(w, func(add addSection) error {
			if err := p.exportShards(add); err != nil {
				return err
			}
			return p.files.export(add)
		})
	case opExportRestored:
		err = export(w, func(add addSection) error { return p.exportRestored(req.Role, req.Node, add) })
	default:
		err = fmt.Errorf("its release lacks the operation %.40q: upgrade it", req.Op)
	}
	return resp, err
}

func (p *participant) settle(ctx context.Context, req request) quiesce.InFlightResponse {
	if len(req.Hold) > 0 {
		p.releases = append(p.releases, p.cfg.Runner.Hold(req.Hold))
	}
	all := quiesce.InFlightResponse{Records: make(map[string]int)}
	for _, pipeline := range req.Pipelines {
		resp := p.cfg.Runner.Quiesce(quiesce.InFlightRequest{Pipeline: pipeline})
		p.cfg.Runner.QueueHistories(pipeline)
		all.Progress += resp.Progress
		all.BusyEdges = append(all.BusyEdges, resp.BusyEdges...)
		for role, n := range resp.Records {
			all.Records[roleLabel(roleconfig.Key{Pipeline: pipeline, Role: role})] = n
		}
	}
	for _, key := range p.cfg.Runner.CommitCheckpoints(ctx) { // A record has settled only once its checkpoint is committed.
		all.Records[roleLabel(key)] = max(all.Records[roleLabel(key)], 1)
	}
	return all
}

func (p *participant) release() {
	for _, release := range p.releases {
		release()
	}
}

func (p *participant) takeSnapshots(ctx context.Context, shards []shardRequest, letters letterSelection) error {
	for _, req := range shards {
		snapshot, err := p.cfg.Shards.Snapshot(ctx, req.Pipeline, req.Shard)
		if err != nil {
			return fmt.Errorf("cannot read %s: %w", describeShard(req.Pipeline, req.Shard), err)
		}
		p.snapshots[shardName(req.Pipeline, req.Shard)] = snapshot
		p.cfg.Hooks.Sometimes("a backup has the snapshot of a shard")
		// The check comes second, so that it also finds a record that was stored just before the snapshot.
		key := roleconfig.Key{Pipeline: req.Pipeline, Role: req.Shard.Role}
		if err := p.cfg.Runner.CheckNotAhead(ctx, key, req.Checkpoints); err != nil {
			return fmt.Errorf("%s: %w", roleLabel(key), err)
		}
	}
	if p.cfg.DeadStore == nil || p.cfg.Letters.OwnPipeline != "" { // The dead letters of a command belong to its user.
		return nil
	}
	return p.cfg.DeadStore.Each(dead.Filter{Name: letters.Only, Parts: true}, func(l dead.Letter) {
		if !slices.Contains(letters.Except, l.Pipeline) {
			p.letterIDs = append(p.letterIDs, l.ID)
		}
	})
}

// addSection writes one section of an export.
type addSection func(kind backupfile.Kind, name string, fill func(io.Writer) error) error

// export writes a list of sections. The list is well-formed even after an error, so that the response can follow it.
func export(w io.Writer, addAll func(addSection) error) error {
	err := addAll(func(kind backupfile.Kind, name string, fill func(io.Writer) error) (fillErr error) {
		err := backupfile.WriteSection(w, backupfile.Section{Kind: kind, Name: name}, func(w io.Writer) error {
			fillErr = fill(w)
			return nil
		})
		return cmp.Or(fillErr, err)
	})
	endErr := backupfile.EndSections(w)
	return cmp.Or(err, endErr)
}

func (p *participant) exportShards(add addSection) error {
	for _, name := range slices.Sorted(maps.Keys(p.snapshots)) {
		err := add(backupfile.KindShard, name, func(w io.Writer) error {
			return p.snapshots[name].Chunks(chunkBytes, func(b *store.Batch) error { return backupfile.WriteFrame(w, b.Bytes()) })
		})
		if err != nil {
			return fmt.Errorf("read shard %s: %w", name, err)
		}
		p.snapshots[name].Close()
		delete(p.snapshots, name)
	}
	return nil
}
