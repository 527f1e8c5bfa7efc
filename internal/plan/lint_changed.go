package plan

import (
	"slices"

	"weir/internal/connector"
	"weir/internal/connector/kinds"
)

// lintChangedKey rejects a value of a tap's key "changed" that some sink cannot honor.
func (p *Plan) lintChangedKey(tap string) []string {
	key := kinds.TapChanged(p.role(tap).Tap)
	if key == "" {
		return nil
	}
	if sinks := p.PerInputSinksOf(tap); key == connector.AddChanged && len(sinks) > 0 {
		return []string{"has changed: add, but role " + sinks[0] + " has {input}, and so replaces the output of a changed file: remove changed"}
	}
	downstream := p.Downstream(tap)
	namesOutputsByFile := slices.Contains(p.FileTaps(), tap) && p.FilesAreIndependent(tap)
	sharedOutputs := slices.DeleteFunc(slices.Clone(p.names), func(name string) bool {
		behavior := kinds.SinkUpdate(p.role(name).Sink)
		return !downstream[name] || behavior == "" || behavior == connector.OutputDiscarded || namesOutputsByFile && behavior == connector.OutputNamed
	})
	if key == connector.AddChanged && namesOutputsByFile && len(sharedOutputs) == 0 {
		return []string{"has changed: add, but each file has outputs of its own, which a changed file replaces: remove changed"}
	}
	i := slices.IndexFunc(sharedOutputs, func(name string) bool { return !p.role(name).sinkTraits.Upserts })
	if key == connector.ReplaceChanged && p.role(tap).Tap.Watch && i >= 0 {
		return []string{"has changed: replace and watch, but role " + sharedOutputs[i] +
			" cannot take results back while the pipeline runs: remove one of them"}
	}
	return nil
}
