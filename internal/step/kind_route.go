package step

import (
	"context"
	"fmt"
	"strings"

	"weir/internal/configkey"
	"weir/internal/expr/jq"
	"weir/internal/step/kind"
	"weir/topology"
)

// Route pairs a port with the jq filter that selects the lines for it.
type Route struct{ Port, Filter string }

// routeKind declares the route step, which sends each line, unchanged, to the port of the first matching Route. Lines
// that match no route go to the default (unnamed) port.
var routeKind = Kind{
	Name: "route",
	Keys: func(s *Settings) configkey.Set {
		routes := configkey.NewType(configkey.MapOf(configkey.TextSchema), readRoutes)
		return configkey.Set{"route": routes.Bind(&s.Routes, configkey.ChangesResults,
			"Ports and their jq filters. A line goes to the first port whose filter is true.")}
	},
	isSet: func(s *Settings) bool { return len(s.Routes) > 0 },
	traits: func(s *Settings) Traits {
		// Passes declares that every output line is an unchanged input line.
		t := Traits{ReadsJSON: true, Passes: true}
		for _, r := range s.Routes {
			t.Routes = append(t.Routes, r.Port)
			// A route with the filter "true" catches all remaining lines, so that none is left for the default port.
			t.RoutesAll = t.RoutesAll || strings.TrimSpace(r.Filter) == "true"
		}
		return t
	},
	// sourceUsage reports whether the filters ask where a line came from, through the jq variable $meta or the function
	// input_filename.
	sourceUsage: func(s *Settings) jq.SourceUsage { return sourceUsageOf(filtersOf(s.Routes)...) },
	filters:     func(s *Settings) []string { return filtersOf(s.Routes) },
	compile: func(cfg *Config) (func() lineProcessor, error) {
		p, err := cfg.compileFilters(filtersOf(cfg.Routes)...)
		return func() lineProcessor { return routeProcessor{p.NewMachine(cfg.maxLineOutputBytes()), cfg.Routes} }, err
	},
}

func filtersOf(routes []Route) (filters []string) {
	for _, r := range routes {
		filters = append(filters, r.Filter)
	}
	return filters
}

// readRoutes decodes a mapping of ports to filters, preserving the order of the file.
func readRoutes(d *configkey.Decoder, n configkey.Node, _ string) (routes []Route, err error) {
	if !configkey.IsMapping(n) {
		return nil, d.Errorf(n, "route must name ports and their filters, as in {errors: '.status >= 500'}, not %s", configkey.DescribeNode(n))
	}
	err = d.ForEachPair(n, "route", func(port string, portNode, v configkey.Node) error {
		if port == topology.PortDead || port == topology.PortErr {
			return d.Errorf(portNode, "a route cannot be named %s, since that port name is reserved: choose another name", port)
		}
		if err := topology.CheckName(port); err != nil {
			// An invalid port name may be the second half of an unquoted filter: within braces, YAML splits such a filter at a
			// comma, and takes the rest for a key without a value. CommaHint detects that, and advises the user to quote the filter.
			return d.Errorf(portNode, "a route: %v%s", err, kind.CommaHint(v))
		}
		filter, err := kind.Filter.Read(d, v, "route "+port)
		routes = append(routes, Route{port, filter})
		return err
	})
	if err == nil && len(routes) == 0 {
		err = d.Errorf(n, "route is empty: name a port and its filter, as in {errors: '.status >= 500'}")
	}
	return routes, err
}

// routeProcessor is the lineProcessor of the route step.
type routeProcessor struct {
	machine *jq.Machine
	routes  []Route
}

// SetSource sets the provider of $meta and input_filename for the filters.
func (r routeProcessor) SetSource(s jq.LineSource) { r.machine.SetSource(s) }

// processLine writes line to the output buffer of the first route that matches it. w holds one such buffer for each port.
func (r routeProcessor) processLine(ctx context.Context, w *worker, line []byte) error {
	if err := r.machine.Load(line); err != nil {
		return err
	}
	for i := range r.routes {
		var isMatch bool
		values, err := r.machine.Run(ctx, i)
		if err == nil {
			isMatch, err = r.machine.AnyTrue(values)
		}
		if err != nil {
			return fmt.Errorf("route %s: %w", r.routes[i].Port, err)
		}
		if isMatch {
			w.passThrough(&w.outputs[i], line)
			return nil
		}
	}
	w.passThrough(w.defaultOutput, line)
	return nil
}
