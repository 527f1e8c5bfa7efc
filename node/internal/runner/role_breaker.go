package runner

import (
	"weir/internal/failure/breaker"
	"weir/internal/roleconfig"
	"weir/stream"
)

// breakerConfig returns the configuration of a role's circuit breaker, or nil if the role calls no program or endpoint.
func breakerConfig(cfg roleconfig.Role) *breaker.Config {
	service, ok := breaker.ServiceOf(cfg.Handler)
	if !ok {
		service, ok = breaker.ServiceOf(cfg.Sink)
	}
	if !ok || cfg.OnOutage == breaker.Ignore {
		return nil
	}
	return &breaker.Config{Policy: cfg.OnOutage, Limits: cfg.Outage, Service: service}
}

// callsSameKindOfService reports whether two handlers can use the same breaker.
func callsSameKindOfService(a, b stream.Handler) bool {
	serviceA, okA := breaker.ServiceOf(a)
	serviceB, okB := breaker.ServiceOf(b)
	return okA == okB && serviceA == serviceB
}
