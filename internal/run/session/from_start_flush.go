package session

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"

	"weir/internal/assemble"
	"weir/internal/base/wait"
	"weir/internal/failure/exitcode"
	"weir/internal/plan/rerun"
	"weir/internal/run"
	"weir/internal/state/cachestore"
	"weir/node"
	"weir/node/api"
	"weir/topology"
)

// CheckFlush returns an error if a pipeline must not start over, because the roles in verdict.Flush have failed with err
// to emit what they hold. If the pipeline may start over nonetheless, CheckFlush reports the loss.
func CheckFlush(verdict rerun.Verdict, err error, remedy string, notify func(string)) error {
	roles := strings.Join(verdict.Flush, " and role ")
	switch {
	case err == nil:
	case verdict.MustFlush:
		return exitcode.Errorf(exitcode.Config, "nothing was deleted, because the open windows cannot be emitted (%v): "+
			"%s, or drop them with --allow-partial", err, remedy)
	default:
		notify(fmt.Sprintf("warning: --from-start drops the lines that are still in role %s, if any: %v", roles, err))
	}
	return nil
}

// flushState runs the stored pipeline once more, without its taps, until the given roles have emitted what they hold. All
// nodes of the earlier runs run in this process. They take programs and sinks from the present file, and everything
// else from their Raft log. staged lists the sinks that the last run has staged.
func (s *Session) flushState(ctx context.Context, roles, staged []string) error {
	stored, found := s.Dir.StoredPipeline()
	if !found || len(stored.Shards) == 0 {
		return nil
	}
	needed := stored.Index().Downstream(nil, roles...)
	for _, name := range roles {
		needed[name] = true
	}
	names := slices.Sorted(maps.Keys(needed))
	for _, name := range names {
		if _, inFile := s.Plan.File().Roles[name]; !inFile || stored.Name != s.Name {
			return fmt.Errorf("the file no longer has role %s/%s", stored.Name, name)
		}
		_, err := s.Plan.Adopt(stored.Pipeline, name)
		if err != nil {
			return fmt.Errorf("role %s has changed too much to run as before", name)
		}
	}
	ctx, stop := context.WithCancelCause(ctx)
	group, ctx := errgroup.WithContext(ctx)
	nodes, err := s.startStoredNodes(ctx, group, names, staged)
	if err == nil {
		err = awaitRoster(ctx, nodes)
	}
	if err == nil {
		err = nodes[0].FlushState(ctx, stored.Name, roles)
	}
	stop(node.ErrKilled) // What is acked is durable, and the state is about to be deleted.
	if nodeErr := group.Wait(); errors.Is(err, context.Canceled) {
		return cmp.Or(nodeErr, err)
	}
	return err
}

// startStoredNodes starts the nodes of the earlier runs in group, each with those of the roles that it has served.
func (s *Session) startStoredNodes(ctx context.Context, group *errgroup.Group, roles, staged []string) (nodes []*node.Node, _ error) {
	secret, err := s.FindSecret(s.Dir)
	if err != nil {
		return nil, err
	}
	ids := s.Dir.NodeIDs()
	if i := slices.IndexFunc(ids, s.Dir.MayBeVoter); i > 0 { // The others join the first node.
		ids[0], ids[i] = ids[i], ids[0]
	}
	for _, id := range ids {
		cfg := node.Config{
			ID: topology.NodeID(id), DataDir: filepath.Join(s.DataDir, id), Listen: "127.0.0.1:0", Secret: secret, FixedSecret: true,
			DeadLetters: true, AnswersDir: cachestore.DirPath(s.DataDir),
		}
		if len(nodes) > 0 {
			cfg.Join = []string{nodes[0].Addr()}
		}
		env := assemble.Env{Node: cfg.ID, DataDir: cfg.DataDir, RunDir: s.DataDir, Funcs: s.Funcs, HeldSinks: staged}
		for _, name := range roles {
			if !slices.Contains(s.outputs.nodesOfRole(name), id) {
				continue
			}
			role, err := assemble.BuildAdoptingRole(s.Plan, s.Name+"/"+name, env)
			if err != nil {
				return nil, err
			}
			cfg.Roles = append(cfg.Roles, role)
		}
		n, err := node.New(cfg)
		if err != nil {
			return nil, err
		}
		group.Go(func() error { return n.Run(ctx) })
		nodes = append(nodes, n)
	}
	return nodes, nil
}

// awaitRoster waits until the cluster has a leader, and lists each of the nodes at its present address.
func awaitRoster(ctx context.Context, nodes []*node.Node) error {
	ctx, cancel := context.WithTimeoutCause(ctx, ResumeTimeout, errors.New("the nodes of the last run do not start"))
	defer cancel()
	for {
		st, _ := nodes[0].Status(ctx) // Status fails only if ctx is done.
		isMissing := func(n *node.Node) bool {
			return !slices.ContainsFunc(st.Nodes, func(listed api.Node) bool { return listed.Addr == n.Addr() })
		}
		if st.Quorum && !slices.ContainsFunc(nodes, isMissing) {
			return nil
		}
		if wait.Sleep(ctx, run.MaxPollInterval) != nil {
			return context.Cause(ctx)
		}
	}
}
