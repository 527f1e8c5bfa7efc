package session

// Before an update deletes anything, it loads each function without calling it. The check is a run of its own, in which no tap
// and no sink has a node. Its temporary import lists request a load from each function's nodes, and receive the results.

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"weir/internal/assemble"
	"weir/internal/failure/exitcode"
	"weir/internal/plan"
	"weir/internal/run"
	"weir/internal/run/datadir"
	"weir/internal/run/runmonitor"
	"weir/internal/state/cachestore"
	"weir/internal/worker/function"
	"weir/node/api"
)

// loadCheckTimeout bounds the wait for nodes that are running a function, and report nothing.
const loadCheckTimeout = function.LoadTimeout + time.Minute

// errFunctionsLoaded ends the run of a load check that has succeeded.
var errFunctionsLoaded = errors.New("all functions have loaded")

// A LoadCheck runs on the given target until each function has loaded on some node, or one has failed on all of its nodes. cfg
// supplies the logger and the memory budget of the node in this process.
type LoadCheck func(ctx context.Context, cfg run.Config, target run.Target) error

// checkFunctionsLoad returns an error if some function cannot be loaded, or this machine lacks a program that it must run.
func (s *Session) checkFunctionsLoad() error {
	for _, name := range s.Plan.Roles() {
		if s.Plan.Kind(name) == plan.KindProgram && s.Plan.RunMode().Place != plan.RemoteCluster {
			if _, err := assemble.BuildRole(s.Plan, name, assemble.Env{}); err != nil {
				return fmt.Errorf("nothing was changed: %w", err)
			}
		}
	}
	functions := slices.DeleteFunc(slices.Clone(s.Plan.Roles()), func(name string) bool { return s.Plan.File().Roles[name].Function == nil })
	if len(functions) == 0 {
		return nil
	}
	dir := filepath.Join(s.DataDir, datadir.LoadCheckDir)
	if err := os.RemoveAll(dir); err != nil {
		return exitcode.Errorf(exitcode.Disk, "--data-dir: %w", err)
	}
	defer os.RemoveAll(dir) // The next check removes what remains.
	err := cachestore.UpdateImportLists(cachestore.DirPath(dir), func(lists *cachestore.ImportLists) {
		for _, name := range functions {
			lists.Roles[name] = cachestore.RoleImports{ImportList: cachestore.ImportList{NeedsLoad: true}, IsLoadCheck: true}
		}
	})
	if err != nil {
		return err
	}
	return s.WithTarget(func(ctx context.Context, cfg run.Config, target run.Target) error {
		return s.runLoadCheck(ctx, cfg, target, dir, functions)
	})
}

func (s *Session) runLoadCheck(ctx context.Context, cfg run.Config, target run.Target, dir string, functions []string) error {
	cfg.Plan, cfg.Hasty, cfg.Node.AnswersDir = s.Plan, true, cachestore.DirPath(dir)
	cfg.OnlyRoles = functions
	pipeline := s.Plan.File().Pipeline.Name
	if s.Plan.RunMode().Place == plan.RemoteCluster {
		temporary, err := datadir.New(dir, s.Plan)
		if err == nil {
			cfg.Node.Caller, err = temporary.CreateCallerDir([]byte(rand.Text()))
		}
		if err != nil {
			return err
		}
		pipeline = cfg.Node.Caller.Pass
	}
	// A canceled run kills its programs, so no function is closed without having had a call.
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	var runningSince time.Time
	cfg.Look = func(st api.Status) error {
		if runmonitor.PipelineOf(st, pipeline).State == "failed" {
			return nil
		}
		lists, err := cachestore.LoadImportLists(cfg.Node.AnswersDir)
		if err != nil {
			return err
		}
		nodes := make(map[string]int) // by role
		for _, role := range st.Roles {
			if role.Pipeline == pipeline {
				nodes[role.Role]++
			}
		}
		if slices.ContainsFunc(functions, func(name string) bool { return nodes[name] == 0 }) || runningSince.IsZero() {
			runningSince = time.Now() // A node may take any time to build its environment.
		}
		if result := loadCheckResult(functions, lists, nodes, time.Since(runningSince)); result != nil {
			stop(result)
		}
		return runmonitor.ErrKeepWatching
	}
	err := run.Run(ctx, cfg, target)
	if cause := context.Cause(ctx); errors.Is(cause, errFunctionsLoaded) {
		return nil
	} else if cause != nil {
		return cause
	}
	return firstError(err)
}

// loadCheckResult returns errFunctionsLoaded, the error of a function, or nil while the check must wait.
func loadCheckResult(functions []string, lists *cachestore.ImportLists, nodes map[string]int, waited time.Duration) error {
	result := errFunctionsLoaded
	for _, name := range functions {
		switch role := lists.Roles[name]; {
		case !role.NeedsLoad:
		case len(role.LoadErrors) >= max(nodes[name], 1):
			return exitcode.Errorf(exitcode.Config, "nothing was changed: role %s: %s", name, role.LoadErrors[0])
		case waited > loadCheckTimeout:
			return exitcode.Errorf(exitcode.Config, "nothing was changed: no node has loaded role %s within %v",
				name, loadCheckTimeout)
		default:
			result = nil
		}
	}
	return result
}
