package letters

// This file provides what an upsert sink needs to keep a replay from overwriting newer rows: the original position of
// each replayed record, and whether dead letters exist. Nodes announce their dead letters only some time after storing
// them, so a node also sends a notice before. If that is lost, the sink treats more rows as being of unknown age.

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"weir/internal/base/wait"
	"weir/internal/dead"
	"weir/internal/record/brokermsg"
	"weir/internal/record/replayorder"
	"weir/node/internal/peers"
	"weir/stream"
	"weir/topology"
)

// noticeLifetime is how long a notice counts. A node repeats it after half that time, if it stores further dead letters.
const noticeLifetime = time.Minute

// hasOrderedSink reports whether a pipeline may have an upsert sink. The cluster's state only says that it is ordered.
func (ls *Letters) hasOrderedSink(pipeline string) bool {
	if ls.State == nil {
		return false
	}
	p, _ := ls.State().Pipeline(pipeline)
	return slices.ContainsFunc(p.Roles, func(r topology.Role) bool { return r.Kind == topology.KindSink && r.Assembly == topology.AssemblyOrder })
}

// sendNotice tells all nodes that a pipeline is about to have a dead letter. Concurrent callers wait for the same notice.
func (ls *Letters) sendNotice(ctx context.Context, pipeline string) {
	if !ls.hasOrderedSink(pipeline) || wait.Acquire(ctx, ls.noticeLock) != nil {
		return
	}
	defer func() { <-ls.noticeLock }()
	if time.Since(ls.noticeSentAt[pipeline]) < noticeLifetime/2 {
		return
	}
	_, _ = ls.handleNotice(ctx, pipeline) // handleNotice never fails.
	others := slices.DeleteFunc(slices.Clone(ls.Peers.Roster()), func(id topology.NodeID) bool { return id == ls.Self })
	peers.AskAll[struct{}](ctx, ls.Peers, others, "dead/notice", pipeline, briefCompareTimeout)
	deleteExpiredNotices(ls.noticeSentAt)
	ls.noticeSentAt[pipeline] = time.Now()
}

func (ls *Letters) handleNotice(_ context.Context, pipeline string) (struct{}, error) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	deleteExpiredNotices(ls.noticedAt)
	ls.noticedAt[pipeline] = time.Now()
	return struct{}{}, nil
}

func deleteExpiredNotices(times map[string]time.Time) {
	maps.DeleteFunc(times, func(_ string, at time.Time) bool { return time.Since(at) >= noticeLifetime })
}

// ForSink returns the view that the sinks of a pipeline have of its dead letters.
func (ls *Letters) ForSink(pipeline string) replayorder.DeadLetters { return sinkView{ls, pipeline} }

type sinkView struct {
	letters  *Letters
	pipeline string
}

// MayExist implements replayorder.DeadLetters.
func (v sinkView) MayExist() bool {
	ls := v.letters
	var roles []string
	if ls.Store != nil {
		roles = slices.Collect(maps.Keys(ls.Store.Counts()))
	}
	ls.owners.mu.Lock()
	for _, announced := range ls.owners.announcedRoles {
		roles = append(roles, announced...)
	}
	ls.owners.mu.Unlock()
	ls.mu.Lock()
	defer ls.mu.Unlock()
	return time.Since(ls.noticedAt[v.pipeline]) < noticeLifetime ||
		slices.ContainsFunc(roles, func(role string) bool { return strings.HasPrefix(role, v.pipeline+"/") })
}

// AddSkipped implements replayorder.DeadLetters.
func (v sinkView) AddSkipped(source uint64, lines int) {
	v.letters.mu.Lock()
	defer v.letters.mu.Unlock()
	v.letters.skippedLines[source] += lines
}

// handleTakeSkipped returns and resets the number of lines that this node's sinks have skipped in a replay.
func (ls *Letters) handleTakeSkipped(_ context.Context, source uint64) (int, error) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	lines := ls.skippedLines[source]
	delete(ls.skippedLines, source)
	return lines, nil
}

// takeSkipped returns how many lines the sinks of all nodes have skipped in a replay.
func (ls *Letters) takeSkipped(ctx context.Context, pipeline string, source uint64) (lines int) {
	if !ls.hasOrderedSink(pipeline) {
		return 0
	}
	counts, _ := peers.AskAll[int](ctx, ls.Peers, ls.Peers.Roster(), "dead/take-skipped", source, briefCompareTimeout) // Sinks log them too.
	for _, n := range counts {
		lines += n
	}
	return lines
}

// replayHeader returns the headers with which a dead letter is replayed. It adds none that would exceed their limits.
func (r *localReplay) replayHeader(l dead.Letter, header map[string]string) map[string]string {
	header = withHeader(header, brokermsg.HeaderDeadLetterID, l.ID)
	if !r.letters.hasOrderedSink(l.Pipeline) {
		return header
	}
	delete(header, replayorder.HeaderOverwrite) // An earlier replay may have set it.
	if header[replayorder.HeaderPosition] == "" {
		id, _ := parseRecordName(l.Record) // The name of some lines of a block starts with the block's ID.
		position := replayorder.Position{Source: id.Source, Gen: id.Gen, Seq: id.Seq}
		_, _ = fmt.Sscanf(header[stream.HeaderAt], "%d", &position.Line) // Without a line number, it stays 0.
		header = withHeader(header, replayorder.HeaderPosition, position.String())
	}
	if r.overwritesRows {
		header = withHeader(header, replayorder.HeaderOverwrite, "true")
	}
	return header
}
