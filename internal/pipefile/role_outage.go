package pipefile

import (
	"time"

	"weir/internal/configkey"
	"weir/internal/failure/breaker"
	"weir/topology"
)

const (
	// maxOutageAfter keeps the failed records below what a sender retains, so that the breaker can still open.
	maxOutageAfter = 4000
	// maxOutageTimeout is the longest time that a file may have a batch run wait. `outage: off` sets no limit.
	maxOutageTimeout = 7 * 24 * time.Hour
)

var outageLimitsType = configkey.Object[breaker.Limits]{
	Keys: func(l *breaker.Limits) configkey.Set {
		return configkey.Set{
			"after": configkey.Count(maxOutageAfter).Bind(&l.After, configkey.TuningOnly,
				"How many records may fail in a row before the others wait (default: 8)."),
			"timeout": configkey.Duration(maxOutageTimeout).Bind(&l.Timeout, configkey.TuningOnly,
				"How long a batch run waits while all calls fail (default: 5m, or 30s before the first success)."),
		}
	},
}.Type()

var outageType = configkey.NewType(configkey.AnyOf(configkey.Schema{"enum": []string{"off"}}, outageLimitsType.Schema), readOutage)

// readOutage parses the key `outage`, which is off or a mapping. Tools that follow YAML 1.1 rewrite off as false.
func readOutage(d *configkey.Decoder, n configkey.Node, key string) (breaker.Limits, error) {
	if s, _ := configkey.Scalar(n); s == "off" || s == "false" {
		return breaker.Limits{IsOff: true}, nil
	}
	if !configkey.IsMapping(n) {
		return breaker.Limits{}, d.Errorf(n, "outage must be off, or a mapping such as {after: 8, timeout: 5m}, not %s", configkey.DescribeNode(n))
	}
	limits, err := outageLimitsType.Read(d, n, key)
	return *limits, err
}

// checkOutageKey rejects the key `outage` on a role that has no circuit breaker.
func checkOutageKey(d *configkey.Decoder, subject string, r Role, keyNodes map[string]configkey.Node) error {
	switch n := keyNodes["outage"]; {
	case n == nil:
	case r.Mode == topology.KindWhole:
		return d.Errorf(n, "%s has outage, which is not valid with mode: whole: its program makes one call for all input", subject)
	case r.Sink != nil && !r.sinkTraits().Posts && !r.sinkTraits().Program.IsSet():
		return d.Errorf(n, "%s has outage, which is valid only with a sink that is http, exec or sh: other sinks wait for their store", subject)
	}
	return nil
}
