package node

import (
	"context"
	"fmt"

	"weir/internal/assemble"
	"weir/node/runner"
	"weir/topology"
)

// A codeID is what decides whether a version of a shipped role loads on this node.
type codeID struct{ spec, bundle string }

// checkLoad implements runner.Config.CheckLoad. A load may take minutes, so concurrent callers share one, and a success is
// remembered until another version has loaded, or the node has stopped running this one.
func (sh *shipManager) checkLoad(ctx context.Context, p topology.Pipeline, r topology.Role) error {
	key, id := runner.Key{Pipeline: p.Name, Role: r.Name}, codeID{r.Spec, p.BundleOf(r)}
	if loaded, _ := sh.loadedCode.Load(key); loaded == id {
		return nil
	}
	result := sh.pendingLoads.DoChan(fmt.Sprint(key, id), func() (any, error) { // ends with the first caller's ctx
		env := assemble.Env{Node: sh.self.ID} // Without a log, the process is not mistaken for one of the running version.
		rolePlan, release, err := sh.loadStartablePlan(ctx, p, r, env)
		if err != nil {
			return nil, err
		}
		defer release()
		if err = assemble.LoadFunction(ctx, rolePlan, r.Name, env); err == nil {
			sh.loadedCode.Store(key, id)
		}
		return nil, err
	})
	select {
	case r := <-result:
		return r.Err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// forgetLoad makes the next checkLoad of a version load it again.
func (sh *shipManager) forgetLoad(p topology.Pipeline, r topology.Role) {
	sh.loadedCode.CompareAndDelete(runner.Key{Pipeline: p.Name, Role: r.Name}, codeID{r.Spec, p.BundleOf(r)})
}
