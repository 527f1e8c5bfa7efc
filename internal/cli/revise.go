package cli

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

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
		return nil, &exitError{exitDisk, fmt.Errorf("--data-dir: %w", err)}
	}
	f, err := os.OpenFile(filepath.Join(dir, "pipeline.json"), os.O_RDWR|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return nil, &exitError{exitDisk, fmt.Errorf("--data-dir: %w", err)}
	}
	if err = syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err == nil {
		return f, nil
	}
	f.Close()
	if errors.Is(err, syscall.EWOULDBLOCK) {
		return nil, &exitError{exitBusy, fmt.Errorf("data dir %s is in use by another run: wait for its end, or choose another directory", dir)}
	}
	return nil, &exitError{exitDisk, fmt.Errorf("--data-dir: lock %s: %w", f.Name(), err)}
}

// revise calls apply if an earlier run had another pipeline than this one. noted is the file of lockDir.
func (f *fleet) revise(noted *os.File, apply func() error) error {
	want, err := json.Marshal(f.spec.Pipeline)
	if err != nil {
		return err
	}
	had, err := io.ReadAll(io.LimitReader(noted, int64(len(want))+1))
	if err == nil && bytes.Equal(had, want) {
		return nil
	}
	if f.cfg.again {
		if err := errors.Join(noted.Truncate(0), noted.Sync()); err != nil {
			return &exitError{exitDisk, fmt.Errorf("--data-dir: %w", err)}
		}
		if err := apply(); err != nil {
			return err
		}
	}
	_, err = noted.Write(want)
	return err
}

// apply starts the node without roles, and applies the pipeline. With its roles the node would at once read on by the old graph.
func (s *solo) apply(ctx context.Context, cfg node.Config) error {
	cfg.Pipelines, cfg.HTTP, cfg.Socket = nil, api.TCP{}, ""
	n, err := node.New(cfg)
	if err != nil {
		return err
	}
	var applied error
	err = node.RunToEnd(ctx, n, "", endEvery, func(st api.Status) error {
		if !st.Quorum || st.Epoch == 0 || len(st.Nodes) != 1 || st.Nodes[0].Addr != n.Addr() || len(st.Nodes[0].Roles) > 0 {
			return nil // the roster has yet to show this start
		}
		p, r := pipelineOf(st, s.spec.Pipeline.Name), revision(s.spec)
		r.Version = p.Version
		plan, err := n.Apply(ctx, r)
		if applied = err; plan.Refused != "" {
			applied = s.cfg.cannotGoOn(plan.Refused)
		} else if err == nil && p.State == "failed" {
			s.sayGoesOn(p)
		}
		return errStopped
	})
	return cmp.Or(ownError(err), applied)
}

// apply does the same for up: it runs all nodes without their roles, until the log has the pipeline.
func (f *fleet) apply(signals <-chan os.Signal) error {
	first := &fleet{cfg: f.cfg, spec: f.spec, exe: f.exe, env: f.env, secret: f.secret, socket: f.socket, con: f.con, grace: f.grace, applies: true}
	first.cfg.HTTP, first.cfg.Submit = api.TCP{}, ""
	return first.run(signals)
}

// onRoleless applies the pipeline and stops the nodes, once the roster shows none with a role.
func (f *fleet) onRoleless(st api.Status) {
	p := pipelineOf(st, f.spec.Pipeline.Name)
	serves := func(n api.Node) bool { return len(n.Roles) > 0 && n.State != "left" }
	switch {
	case time.Since(f.began) > goOnWait:
		f.stop(f.cfg.cannotGoOn("its nodes do not take the changed file"))
	case st.Quorum && st.Epoch > 0 && !slices.ContainsFunc(st.Nodes, serves) && f.applyFile(p):
		if p.State == "failed" {
			f.sayGoesOn(p)
		}
		f.stop(nil)
	}
}
