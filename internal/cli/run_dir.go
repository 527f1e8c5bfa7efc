package cli

import (
	"bytes"
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"weir/internal/exit"
	"weir/internal/supervisor"
	"weir/node"
	"weir/node/api"
)

// The data dir of `run` and of `up` holds the file "secret", and a directory for each node.

// checkOwner refuses a data dir that another verb has made. What a tap has read is noted under the name of its node, so other nodes
// would read it all again.
func checkOwner(dir string, plan []supervisor.Node) error {
	if dir == "" {
		return nil
	}
	hasNode := func(name string) bool {
		_, err := os.Lstat(filepath.Join(dir, name, "node.json"))
		return err == nil
	}
	isRun, owner := len(plan) == 1 && plan[0].ID == runNode, ""
	entries, _ := os.ReadDir(dir) // making the secret tells what is wrong with the directory
	for _, e := range entries {
		switch {
		case e.Name() == "node.json":
			owner = "start"
		case !hasNode(e.Name()), isRun == (e.Name() == runNode):
		case isRun:
			owner = "up"
		default:
			owner = "run"
		}
	}
	if owner != "" {
		return exit.Errorf(exit.Config, "data dir %s belongs to weir %s: go on with that command, or choose another directory", dir, owner)
	}
	return nil
}

// secret is that of the run's cluster, kept beside its data dirs, if there are any.
func (cfg *runConfig) secret(stderr io.Writer) ([]byte, error) {
	if cfg.DataDir == "" {
		return newSecret(), nil
	}
	path := filepath.Join(cfg.DataDir, "secret")
	_, err := os.Lstat(path)
	if cfg.again = err == nil; !cfg.again {
		if err := writeSecret(path); err != nil {
			return nil, exit.Errorf(exit.Disk, "--data-dir: %w", err)
		}
	}
	return findSecret("", path, stderr)
}

// writeSecret makes the file of a new secret. The file appears whole or not at all, and never replaces that of another process.
func writeSecret(path string) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	f, err := os.CreateTemp(filepath.Dir(path), "secret.*")
	if err != nil {
		return err
	}
	defer os.Remove(f.Name())
	_, err = f.WriteString(hex.EncodeToString(newSecret()) + "\n")
	if err = errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	if err = os.Link(f.Name(), path); err == nil || errors.Is(err, fs.ErrExist) {
		return nil
	}
	return os.Rename(f.Name(), path) // the file system has no hard links
}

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
	_, err = runUntil(ctx, n, func(st api.Status) (bool, error) {
		if !st.Quorum || st.Epoch == 0 || len(st.Nodes) != 1 || st.Nodes[0].Addr != n.Addr() || len(st.Nodes[0].Roles) > 0 {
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
		case s.Quorum && s.Epoch > 0 && !slices.ContainsFunc(s.Nodes, serves):
			if done, err = r.applyFile(p); done {
				r.sayGoesOn(p)
			}
		}
		return done, err
	}
	return supervisor.Run(c, signals).Err
}
