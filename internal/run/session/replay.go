package session

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"time"

	"weir/internal/base/wait"
	"weir/internal/connector"
	"weir/internal/dead"
	"weir/internal/failure/exitcode"
	"weir/internal/plan"
	"weir/internal/plan/rerun"
	"weir/internal/run"
	"weir/internal/run/datadir"
	"weir/node/api"
)

// deadLetterReplay implements --replay-dead. Once all nodes are running, it sends the dead letters that earlier runs
// left in the data directory through their roles again. Apart from that, the run is an ordinary one. All methods are
// called from the run's main goroutine.
type deadLetterReplay struct {
	dir, pipeline     string
	pipelineInCluster string         // the pipeline's name in the cluster, which may differ from that in its file
	toReplay          map[string]int // the IDs of the dead letters to replay; the values are not used
	ids               []string       // the prefixes that the user has named; empty in a bulk replay
	overwritesRows    bool           // --overwrite-rows
	// createdBeforeMS is a Unix time in milliseconds. The dead letters to replay were all created before it, and those that
	// this run creates are not.
	createdBeforeMS int64

	done     chan struct{} // nil until the replay starts; closed once progress and err are final
	progress api.Replayed
	err      error
}

// ReplayStats is the result of a replay, according to the data directory after the run.
type ReplayStats struct {
	// Letters is the number of dead letters that went through their roles again.
	Letters int `json:"letters"`
	// Again is the number of repeated failures: the new dead letters that resulted from the replay.
	Again int `json:"again"`
	// Skipped is the number of lines that an upsert sink has left out, because a later line had written their key.
	Skipped int `json:"skipped,omitempty"`
	// Of is the total number of dead letters that were to be replayed.
	Of int `json:"of"`
}

// checkReplay rejects --replay-dead if it conflicts with other flags, or if there is no earlier run.
func (s *Session) checkReplay() error {
	// Every run stores the cluster's secret, so that file shows whether there was an earlier run.
	_, err := os.Stat(s.Dir.SecretFile())
	switch {
	case !s.ReplayDead && s.OverwriteRows:
		return exitcode.Errorf(exitcode.Usage, "--overwrite-rows needs --replay-dead")
	case !s.ReplayDead:
	case s.DataDir == "":
		return exitcode.Errorf(exitcode.Usage, "--replay-dead needs --data-dir: use the directory that has the dead letters")
	case s.Job != nil: // The run has --submit.
		return exitcode.Errorf(exitcode.Usage, "--replay-dead cannot be combined with --submit: to repeat a job, submit it again")
	case err != nil:
		return exitcode.Errorf(exitcode.Usage, "--replay-dead: %s is not the data directory of an earlier run", s.DataDir)
	}
	return nil
}

// markReplacedLetters marks the dead letters of the files that this run reads in a new version, before any node starts. A tap
// does that too, but too late for this run's replay, and not at all once --from-start has deleted its read history.
func (s *Session) markReplacedLetters(inputs []rerun.ReplacedInput) error {
	if len(inputs) == 0 {
		return nil
	}
	return withDeadLetters(s.DataDir, func(store *datadir.DeadLetters) (err error) {
		for _, in := range inputs {
			r := dead.Replacement{Pipeline: s.Name, Roles: in.Roles, Files: in.Files, Input: connector.FormatNames(in.Files)}
			err = errors.Join(err, store.MarkReplaced(r))
		}
		return err
	})
}

// newDeadLetterReplay finds the dead letters to replay. nodes are the nodes of this run. The dead letters of any other
// node, which only an earlier run had, are moved to one of them. ids is Options.ReplayIDs.
func newDeadLetterReplay(dir, pipeline string, nodes []plan.LocalNode, ids []string) (r *deadLetterReplay, err error) {
	inUse := func(id string) bool {
		return slices.ContainsFunc(nodes, func(n plan.LocalNode) bool { return n.ID == id })
	}
	r = &deadLetterReplay{dir: dir, pipeline: pipeline, pipelineInCluster: pipeline, ids: ids}
	err = withDeadLetters(r.dir, func(store *datadir.DeadLetters) error {
		if r.toReplay, err = selectLetters(store, pipeline, ids); err != nil {
			return err
		}
		// api.Pick is a filter. List returns the newest first, so this selects the pipeline's newest dead letter.
		newest, err := store.List(api.Pick{Name: pipeline, Limit: 1})
		for _, l := range newest.Letters {
			r.createdBeforeMS = max(time.Now().UnixMilli(), l.TimeMS+1) // The clock may have been set back.
		}
		return errors.Join(err, store.MarkMissed(), store.MoveFromRemovedNodes(pipeline, inUse))
	})
	return r, err
}

// selectLetters returns the IDs of the dead letters with the given prefixes, or of all in the pipeline if there is none.
func selectLetters(store *datadir.DeadLetters, pipeline string, prefixes []string) (map[string]int, error) {
	if len(prefixes) == 0 {
		return store.IDs(dead.Filter{Name: pipeline})
	}
	ids := make(map[string]int)
	for _, prefix := range prefixes {
		l, err := store.Show(api.Pick{Name: pipeline, IDs: []string{prefix}})
		if err != nil {
			return nil, err
		}
		ids[l.ID] = 0
	}
	return ids, nil
}

// withDeadLetters calls f with the dead letters of the data directory, unless no node has a dead letter database.
func withDeadLetters(dir string, f func(*datadir.DeadLetters) error) error {
	store, err := datadir.OpenDeadLetters(dir)
	if errors.Is(err, datadir.ErrNoDeadLetters) {
		return nil
	} else if err != nil {
		return err
	}
	defer store.Close()
	return f(store)
}

// setPipelineInCluster sets the name that the pipeline has in the cluster. r may be nil.
func (r *deadLetterReplay) setPipelineInCluster(name string) {
	if r != nil {
		r.pipelineInCluster = name
	}
}

// hasWork reports whether there are dead letters to replay. r may be nil.
func (r *deadLetterReplay) hasWork() bool { return r != nil && len(r.toReplay) > 0 }

// startOrPoll is called each time the run polls its nodes. The first time that nodesReady is true, it starts the replay in
// the background, through the API of the run's first node at the given Unix socket. It reports whether the replay has yet
// to start or finish, in which case the run must not end. r may be nil.
func (r *deadLetterReplay) startOrPoll(socket string, nodesReady bool) bool {
	if !r.hasWork() {
		return false
	}
	if r.done == nil && nodesReady {
		r.done = make(chan struct{})
		route := api.Path("POST /v1/dead/replay?pipeline=%s&before_ms=%s", r.pipelineInCluster, strconv.FormatInt(r.createdBeforeMS, 10))
		for _, id := range r.ids {
			route += "&id=" + id // selectLetters has checked that it is hexadecimal.
		}
		if r.overwritesRows {
			route += "&overwrite_rows=true"
		}
		go func() { // exits after the last dead letter, or when the node that serves the request stops
			defer close(r.done)
			r.progress, r.err = replayAll(len(r.toReplay), func() (last api.Replayed, err error) {
				err = api.Stream(context.Background(), "unix:"+socket, route, nil, func(value json.RawMessage) error {
					last = api.Replayed{}
					return json.Unmarshal(value, &last)
				})
				return last, err
			})
		}()
	}
	return !wait.Poll(r.done) // The replay is pending until done is closed.
}

// replayAll repeats a replay request until want dead letters are replayed. It stops earlier if a response has Notes, which
// are messages that explain why some cannot be replayed, unless a late node may be the reason.
//
// One request may not suffice, because it skips any node that responds late, or that is running but not yet a cluster
// member. replayAll gives up on such a node after ResumeTimeout without progress, the time that a run allows for resuming.
func replayAll(want int, request func() (api.Replayed, error)) (sum api.Replayed, err error) {
	for deadline := time.Now().Add(ResumeTimeout); ; time.Sleep(run.MaxPollInterval) {
		resp, err := request()
		sum.Letters += resp.Letters
		sum.Again += resp.Again // the dead letters that failed again
		sum.Skipped += resp.Skipped
		sum.Notes, sum.MissingParts = resp.Notes, resp.MissingParts
		switch {
		case err != nil, sum.Letters >= want, len(resp.Notes) > 0 && !resp.MissingParts:
			return sum, err
		case resp.Letters > 0:
			deadline = time.Now().Add(ResumeTimeout)
		case time.Now().After(deadline):
			for _, id := range resp.Silent { // Silent lists the nodes that did not respond.
				sum.Notes = append(sum.Notes, "node "+id+" did not respond, and may have dead letters")
			}
			return sum, nil
		}
	}
}

// finish inspects the data directory after the last node has stopped, and adds the results to stats. It returns an
// error unless all dead letters were replayed, whether or not they have failed again. r may be nil.
func (r *deadLetterReplay) finish(stats *RunStats, notify func(string)) error {
	if r == nil {
		return nil
	}
	if r.done != nil {
		<-r.done
	}
	remaining := 0
	err := withDeadLetters(r.dir, func(store *datadir.DeadLetters) error {
		storedIDs, err := store.IDs(dead.Filter{Name: r.pipeline})
		for id := range storedIDs {
			if _, old := r.toReplay[id]; old {
				remaining++
			}
		}
		stats.DeadLetters = len(storedIDs)
		return err
	})
	if err != nil {
		return err
	}
	stats.Replayed = &ReplayStats{Letters: len(r.toReplay) - remaining, Again: r.progress.Again, Skipped: r.progress.Skipped, Of: len(r.toReplay)}
	if r.progress.Skipped > 0 { // The status counts every line that a sink has accepted.
		stats.LinesOut -= min(stats.LinesOut, uint64(r.progress.Skipped))
		stats.RecordsOut = min(stats.RecordsOut, stats.LinesOut)
	}
	for _, msg := range r.progress.Notes {
		notify(msg)
	}
	list := "weir dead list --data-dir " + r.dir
	switch {
	case r.err != nil:
		return fmt.Errorf("replay the dead letters: %w", r.err)
	case remaining > 0:
		return exitcode.Errorf(exitcode.Failed, "%s could not be replayed: %s", api.Plural(remaining, "dead letter"), list)
	}
	return nil
}
