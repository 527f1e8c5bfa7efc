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
	"weir/internal/exitcode"
	"weir/internal/plan"
	"weir/internal/run"
	"weir/internal/run/datadir"
	"weir/node/api"
	"weir/node/dead"
)

// replay is --replay-dead: once all nodes run, it replays the dead letters that earlier runs have left in the data dir. The run
// is an ordinary one apart from that. The goroutine of the run calls all methods.
type replay struct {
	dir, pipeline string
	logged        string         // The cluster has the pipeline under this name.
	before        map[string]int // has the ids of the letters to replay
	beforeMS      int64          // all of them are older, and no letter of this run is

	done     chan struct{} // nil: the replay has not begun; closed when progress and err are final
	progress api.Replayed
	err      error
}

// ReplayStats is what came of the letters, as the data dir shows it after the run.
type ReplayStats struct {
	Letters int `json:"letters"` // that have gone through their roles again
	Again   int `json:"again"`   // new letters that came of these
	Of      int `json:"of"`
}

// checkReplay refuses a --replay-dead that does not go with the other flags.
func (s *Session) checkReplay() error {
	_, err := os.Stat(s.Dir.SecretFile())
	switch {
	case !s.ReplayDead:
	case s.DataDir == "":
		return exitcode.Errorf(exitcode.Usage, "--replay-dead needs --data-dir: that of the run that has left the dead letters")
	case s.Job != nil:
		return exitcode.Errorf(exitcode.Usage, "--replay-dead does not go with --submit: a job is done again by submitting it again")
	case err != nil:
		return exitcode.Errorf(exitcode.Usage, "--replay-dead: %s is not the data dir of an earlier run", s.DataDir)
	}
	return nil
}

// newReplay finds the letters to replay.
func newReplay(dir, pipeline string, nodes []plan.LocalNode) (r *replay, err error) {
	stays := func(id string) bool {
		return slices.ContainsFunc(nodes, func(n plan.LocalNode) bool { return n.ID == id })
	}
	r = &replay{dir: dir, pipeline: pipeline, logged: pipeline}
	err = r.withShelf(func(s *datadir.DeadLetters) error {
		if r.before, err = s.IDs(dead.Filter{Name: pipeline}); err != nil {
			return err
		}
		newest, err := s.List(api.Pick{Name: pipeline, Limit: 1})
		for _, l := range newest.Letters {
			r.beforeMS = max(time.Now().UnixMilli(), l.TimeMS+1) // the clock may have gone back
		}
		return errors.Join(err, s.MoveFromRemovedNodes(pipeline, stays))
	})
	return r, err
}

// withShelf calls f with the letters of the data dir, unless no node has a file of letters.
func (r *replay) withShelf(f func(*datadir.DeadLetters) error) error {
	s, err := datadir.OpenDeadLetters(r.dir)
	if errors.Is(err, datadir.ErrNoDeadLetters) {
		return nil
	} else if err != nil {
		return err
	}
	defer s.Close()
	return f(s)
}

// under tells the replay the pipeline's name in the cluster. r may be nil.
func (r *replay) under(logged string) {
	if r != nil {
		r.logged = logged
	}
}

// due reports whether there are letters to replay. r may be nil.
func (r *replay) due() bool { return r != nil && len(r.before) > 0 }

// busy begins the replay once all nodes are ready, and reports whether the run must wait for it.
func (r *replay) busy(socket string, ready bool) bool {
	if !r.due() {
		return false
	}
	if r.done == nil && ready {
		r.done = make(chan struct{})
		route := api.Path("POST /v1/dead/replay?pipeline=%s&before_ms=%s", r.logged, strconv.FormatInt(r.beforeMS, 10))
		go func() { // ended by the last letter, or the end of the first node
			defer close(r.done)
			r.progress, r.err = replayAll(len(r.before), func() (last api.Replayed, err error) {
				err = api.Stream(context.Background(), "unix:"+socket, route, nil, func(value json.RawMessage) error {
					last = api.Replayed{}
					return json.Unmarshal(value, &last)
				})
				return last, err
			})
		}()
	}
	return !wait.Poll(r.done)
}

// replayAll repeats a replay until so many letters are replayed, or a note says why some are not. A replay passes over a keeper that
// answers late, or that runs and is not yet in the roster. replayAll waits ResumeTimeout for such a keeper.
func replayAll(want int, ask func() (api.Replayed, error)) (sum api.Replayed, err error) {
	for deadline := time.Now().Add(ResumeTimeout); ; time.Sleep(run.MaxPollInterval) {
		round, err := ask()
		sum.Letters += round.Letters
		sum.Again += round.Again
		sum.Notes = round.Notes
		switch {
		case err != nil, sum.Letters >= want, len(round.Notes) > 0:
			return sum, err
		case round.Letters > 0:
			deadline = time.Now().Add(ResumeTimeout)
		case time.Now().After(deadline):
			for _, id := range round.Silent {
				sum.Notes = append(sum.Notes, "node "+id+" did not answer, and may keep dead letters")
			}
			return sum, nil
		}
	}
}

// end looks at the data dir after the last node has ended, and puts what it finds into the figures. It fails unless all letters are gone.
func (r *replay) end(figs *RunStats, say func(string)) error {
	if r == nil {
		return nil
	}
	if r.done != nil {
		<-r.done
	}
	left := 0
	err := r.withShelf(func(s *datadir.DeadLetters) error {
		kept, err := s.IDs(dead.Filter{Name: r.pipeline})
		for id := range kept {
			if _, old := r.before[id]; old {
				left++
			}
		}
		figs.DeadLetters = len(kept)
		return err
	})
	if err != nil {
		return err
	}
	figs.Replayed = &ReplayStats{Letters: len(r.before) - left, Again: r.progress.Again, Of: len(r.before)}
	for _, note := range r.progress.Notes {
		say(note)
	}
	list := "weir dead list --data-dir " + r.dir
	switch {
	case r.err != nil:
		return fmt.Errorf("replay the dead letters: %w", r.err)
	case r.progress.Again > 0:
		return exitcode.Errorf(exitcode.Data, "%s came of the replay: %s", api.Plural(r.progress.Again, "dead letter"), list)
	case left > 0:
		return exitcode.Errorf(exitcode.Failed, "%s could not be replayed: %s", api.Plural(left, "dead letter"), list)
	}
	return nil
}
