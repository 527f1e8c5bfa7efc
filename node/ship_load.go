package node

import (
	"context"
	"errors"
	"fmt"

	"weir/internal/assemble"
	"weir/internal/roleconfig"
	"weir/topology"
)

// A codeID is what decides whether a version of a shipped role loads on this node.
type codeID struct{ spec, bundle string }

// errLoadAbandoned tells the callers that share a load to start another.
var errLoadAbandoned = errors.New("the caller that started the load has gone")

// checkLoad implements runner.Config.CheckLoad. A load may take minutes, so concurrent callers share one, and a success is
// remembered until another version has loaded, or the node has stopped running this one.
func (sh *shipManager) checkLoad(ctx context.Context, p topology.Pipeline, r topology.Role) error {
	key, id := roleconfig.Key{Pipeline: p.Name, Role: r.Name}, codeID{r.Spec, p.BundleOf(r)}
	if loaded, _ := sh.loadedCode.Load(key); loaded == id {
		return nil
	}
	for ctx.Err() == nil {
		result := sh.pendingLoads.DoChan(fmt.Sprint(key, id), func() (any, error) { // ends with the first caller's ctx
			err := sh.tryLoad(ctx, p, r)
			if err == nil {
				sh.loadedCode.Store(key, id)
			} else if ctx.Err() != nil {
				err = errLoadAbandoned
			}
			return nil, err
		})
		select {
		case shared := <-result:
			if shared.Err != errLoadAbandoned {
				return shared.Err
			}
		case <-ctx.Done():
		}
	}
	return context.Cause(ctx)
}

// tryLoad fetches and builds a version of a role, and loads its program once.
func (sh *shipManager) tryLoad(ctx context.Context, p topology.Pipeline, r topology.Role) error {
	env := assemble.Env{Node: sh.self.ID} // Without a log, the process is not mistaken for one of the running version.
	rolePlan, release, err := sh.loadStartablePlan(ctx, p, r, env)
	if err != nil {
		return err
	}
	defer release()
	return assemble.TryLoad(ctx, rolePlan, r.Name, env)
}

// forgetLoad makes the next checkLoad of a version load it again.
func (sh *shipManager) forgetLoad(p topology.Pipeline, r topology.Role) {
	sh.loadedCode.CompareAndDelete(roleconfig.Key{Pipeline: p.Name, Role: r.Name}, codeID{r.Spec, p.BundleOf(r)})
}
