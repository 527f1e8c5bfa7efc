package cli

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"weir/internal/base/exit"
	"weir/internal/base/terminal"
	"weir/internal/run/supervisor"
	"weir/node/api"
	"weir/node/dead"
)

// replay is `up --replay-dead`: once all nodes run, it replays the dead letters that earlier runs have left in the data dir. The run
// is an ordinary one apart from that. The goroutine of the run calls all methods.
type replay struct {
	dir, pipeline string
	before        map[string]int // has the ids of the letters to replay
	beforeMS      int64          // all of them are older, and no letter of this run is

	done     chan struct{} // nil: the replay has not begun; closed when progress and err are final
	progress api.Replayed
	err      error
}

// replayFigures is what came of the letters, as the data dir shows it after the run.
type replayFigures struct {
	Letters int `json:"letters"` // that have gone through their roles again
	Again   int `json:"again"`   // new letters that came of these
	Of      int `json:"of"`
}

// checkReplay refuses a --replay-dead that does not go with the other flags.
func (cfg *runConfig) checkReplay() error {
	_, err := os.Stat(filepath.Join(cfg.DataDir, "secret"))
	switch {
	case !cfg.ReplayDead:
	case cfg.DataDir == "":
		return exit.Errorf(exit.Usage, "--replay-dead needs --data-dir: that of the run that has left the dead letters")
	case cfg.Submit != "":
		return exit.Errorf(exit.Usage, "--replay-dead does not go with --submit: a job is done again by submitting it again")
	case err != nil:
		return exit.Errorf(exit.Usage, "--replay-dead: %s is not the data dir of an earlier run", cfg.DataDir)
	}
	return nil
}

// newReplay finds the letters to replay. It returns nil without --replay-dead.
func newReplay(cfg runConfig, pipeline string, plan []supervisor.Node) (r *replay, err error) {
	if !cfg.ReplayDead {
		return nil, nil
	}
	r = &replay{dir: cfg.DataDir, pipeline: pipeline}
	err = r.withShelf(func(s *shelf) error {
		if r.before, err = s.ids(dead.Filter{Name: pipeline}); err != nil {
			return err
		}
		newest, err := s.list(api.Pick{Name: pipeline, Limit: 1})
		for _, l := range newest.Letters {
			r.beforeMS = max(time.Now().UnixMilli(), l.TimeMS+1) // the clock may have gone back
		}
		return errors.Join(err, s.gather(pipeline, plan))
	})
	return r, err
}

// withShelf calls f with the letters of the data dir, unless no node has a file of letters.
func (r *replay) withShelf(f func(*shelf) error) error {
	s, err := openShelf(r.dir)
	if errors.Is(err, errNoShelf) {
		return nil
	} else if err != nil {
		return err
	}
	defer s.close()
	return f(s)
}

// gather moves the letters of nodes that the pipeline file has no more to a node that it has.
func (s *shelf) gather(pipeline string, plan []supervisor.Node) error {
	planned := func(id string) bool {
		return slices.ContainsFunc(plan, func(n supervisor.Node) bool { return n.ID == id })
	}
	to := slices.IndexFunc(s.nodes, planned)
	for i, store := range s.stores {
		if to < 0 || planned(s.nodes[i]) {
			continue
		}
		var ids []string
		if err := store.Each(dead.Filter{Name: pipeline}, func(l dead.Letter) { ids = append(ids, l.ID) }); err != nil {
			return err
		}
		for _, id := range ids {
			l, c, err := store.Get(id)
			if err == nil {
				_, err = s.stores[to].Put(l, c)
			}
			if err != nil {
				return exit.Errorf(exit.Disk, "move dead letter %s from %s to %s: %w", id, s.nodes[i], s.nodes[to], err)
			}
		}
		if _, err := store.Drop(ids...); err != nil {
			return err
		}
	}
	return nil
}

// busy begins the replay once all nodes are ready, and reports whether the run must wait for it.
func (r *replay) busy(socket string, ready bool) bool {
	if r == nil || len(r.before) == 0 {
		return false
	}
	if r.done == nil && ready {
		r.done = make(chan struct{})
		route := "POST /v1/dead/replay" + query(map[string]string{"pipeline": r.pipeline, "before_ms": strconv.FormatInt(r.beforeMS, 10)})
		go func() { // ended by the last letter, or the end of the first node
			defer close(r.done)
			r.progress, r.err = replayAll(len(r.before), func() (api.Replayed, error) {
				return lastOf[api.Replayed](context.Background(), "unix:"+socket, route, nil)
			})
		}()
	}
	select {
	case <-r.done:
		return false
	default:
		return true
	}
}

// replayAll repeats a replay until so many letters are replayed, or a note says why some are not. A replay passes over a keeper that
// answers late, or that runs and is not yet in the roster. replayAll waits goOnWait for such a keeper.
func replayAll(want int, ask func() (api.Replayed, error)) (sum api.Replayed, err error) {
	for deadline := time.Now().Add(goOnWait); ; time.Sleep(pollEvery) {
		round, err := ask()
		sum.Letters += round.Letters
		sum.Again += round.Again
		sum.Notes = round.Notes
		switch {
		case err != nil, sum.Letters >= want, len(round.Notes) > 0:
			return sum, err
		case round.Letters > 0:
			deadline = time.Now().Add(goOnWait)
		case time.Now().After(deadline):
			for _, id := range round.Silent {
				sum.Notes = append(sum.Notes, "node "+id+" did not answer, and may keep dead letters")
			}
			return sum, nil
		}
	}
}

// end looks at the data dir after the last node has ended, and puts what it finds into the figures. It fails unless all letters are gone.
func (r *replay) end(figs *figures, con *terminal.Console) error {
	if r == nil {
		return nil
	}
	if r.done != nil {
		<-r.done
	}
	left := 0
	err := r.withShelf(func(s *shelf) error {
		kept, err := s.ids(dead.Filter{Name: r.pipeline})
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
	figs.Replayed = &replayFigures{Letters: len(r.before) - left, Again: r.progress.Again, Of: len(r.before)}
	for _, note := range r.progress.Notes {
		con.Line("weir: " + note)
	}
	list := "weir dead list --data-dir " + r.dir
	switch {
	case r.err != nil:
		return fmt.Errorf("replay the dead letters: %w", r.err)
	case r.progress.Again > 0:
		return exit.Errorf(exit.Data, "%s came of the replay: %s", letters(r.progress.Again), list)
	case left > 0:
		return exit.Errorf(exit.Failed, "%s could not be replayed: %s", letters(left), list)
	}
	return nil
}

// deadSummary is the lines of a summary about dead letters.
func deadSummary(f figures, cfg runConfig) (text string) {
	switch r := f.Replayed; {
	case r == nil:
	case r.Of == 0:
		text = "  replay nothing: earlier runs have left no dead letters\n"
	default:
		text = fmt.Sprintf("  replay %s of %s, %s failed again\n", count(uint64(r.Letters)), letters(r.Of), count(uint64(r.Again)))
	}
	if f.FailedLines > 0 && f.FailedLines != uint64(f.DeadLetters) { // A letter may have many lines, or be of an earlier run.
		text += fmt.Sprintf("  failed %s\n", plural(f.FailedLines, "line"))
	}
	if f.DeadLetters > 0 {
		text += fmt.Sprintf("  kept   %s: weir dead list --data-dir %s\n", letters(f.DeadLetters), cfg.DataDir)
		text += "         when their cause is mended, run this again with --replay-dead\n"
	}
	return text
}
