package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"weir/internal/base/exit"
	"weir/internal/run/local"
	"weir/internal/run/supervisor"
	"weir/node"
	"weir/node/api"
)

// lockDir takes the data dir for this process until the file is closed. The file holds the pipeline that the log of the node has, or
// nothing if that is not known. Without a data dir the file is nil.
func lockDir(dir string) (*os.File, error) {
	if dir == "" {
		return nil, nil
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, exit.Errorf(exit.Disk, "--data-dir: %w", err)
	}
	f, err := os.OpenFile(filepath.Join(dir, "pipeline.json"), os.O_RDWR|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return nil, exit.Errorf(exit.Disk, "--data-dir: %w", err)
	}
	if err = syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err == nil {
		return f, nil
	}
	f.Close()
	if errors.Is(err, syscall.EWOULDBLOCK) {
		return nil, exit.Errorf(exit.Busy, "data dir %s is in use by another run: wait for its end, or choose another directory", dir)
	}
	return nil, exit.Errorf(exit.Disk, "--data-dir: lock %s: %w", f.Name(), err)
}

// revise calls apply if an earlier run had another pipeline than this one.
func (r *localRun) revise(apply func() error) error {
	noted := r.noted
	if noted == nil {
		return nil
	}
	want, err := json.Marshal(r.spec.Pipeline)
	if err != nil {
		return err
	}
	had, err := io.ReadAll(io.LimitReader(noted, int64(len(want))+1))
	if err == nil && bytes.Equal(had, want) {
		return nil
	}
	if r.cfg.again {
		if err := errors.Join(noted.Truncate(0), noted.Sync()); err != nil {
			return exit.Errorf(exit.Disk, "--data-dir: %w", err)
		}
		if err := apply(); err != nil {
			return err
		}
	}
	_, err = noted.Write(want)
	return err
}

// applyByNode starts the node of `run` without roles, and applies the pipeline. With its roles it would at once read on by the old graph.
func (r *localRun) applyByNode(ctx context.Context, cfg node.Config) error {
	cfg.Pipelines, cfg.HTTP, cfg.Socket = nil, api.TCP{}, ""
	n, err := node.New(cfg)
	if err != nil {
		return err
	}
	_, err = runUntil(ctx, n, local.EndEvery, func(st api.Status) (bool, error) {
		if !st.Quorum || st.Epoch == 0 || !stores(st, r.spec) || len(st.Nodes) != 1 || st.Nodes[0].Addr != n.Addr() || len(st.Nodes[0].Roles) > 0 {
			return false, nil // the roster has yet to show this start
		}
		p, rev := pipelineOf(st, r.spec.Pipeline.Name), revision(r.spec)
		rev.Version = p.Version
		plan, err := n.Apply(ctx, rev)
		if plan.Refused != "" {
			err = r.cfg.cannotGoOn(plan.Refused)
		} else if err == nil {
			r.sayGoesOn(p)
		}
		return true, err
	})
	return err
}

// applyByFleet does the same for `up`: it runs all nodes without their roles, until the log has the pipeline.
func (r *localRun) applyByFleet(c supervisor.Config, signals <-chan os.Signal) error {
	began := time.Now()
	c.NoRoles, c.FirstArgs, c.Task, c.KillAfter = true, nil, nil, 0
	c.Look = func(s supervisor.Snapshot) (done bool, err error) {
		serves := func(n api.Node) bool { return len(n.Roles) > 0 && n.State != "left" }
		switch p := pipelineOf(s.Status, r.spec.Pipeline.Name); {
		case time.Since(began) > goOnWait:
			err = r.cfg.cannotGoOn("its nodes do not take the changed file")
		case s.Quorum && !s.Missing && s.Epoch > 0 && stores(s.Status, r.spec) && !slices.ContainsFunc(s.Nodes, serves):
			if done, err = r.applyFile(p); done {
				r.sayGoesOn(p)
			}
		}
		return done, err
	}
	return supervisor.Run(c, signals).Err
}
