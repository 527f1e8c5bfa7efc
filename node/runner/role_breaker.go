package runner

import (
	"weir/consensus"
	"weir/internal/breaker"
	"weir/internal/jobs"
	"weir/stream"
)

// breakerConfig returns the configuration of a role's circuit breaker, or nil if the role calls no program or endpoint.
func breakerConfig(p consensus.Pipeline, cfg Role) *breaker.Config {
	service, ok := breaker.ServiceOf(cfg.Handler)
	if !ok || cfg.OnOutage == breaker.Ignore {
		return nil
	}
	// A job that has finished must not run again, so it cannot serve as a check.
	c := &breaker.Config{Policy: cfg.OnOutage, Service: service, NoChecks: jobs.HasJobTap(p.Pipeline)}
	if p.Owner != "" { // A command is waiting for the pipeline to finish, which the plan of a shipped role does not know.
		c.Policy = breaker.StopWhenStalled
	}
	return c
}

// callsSameKindOfService reports whether two handlers can use the same breaker.
func callsSameKindOfService(a, b stream.Handler) bool {
	serviceA, okA := breaker.ServiceOf(a)
	serviceB, okB := breaker.ServiceOf(b)
	return okA == okB && serviceA == serviceB
}
