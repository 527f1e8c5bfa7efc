//go:build linux

package main

import (
	"fmt"

	"weir/bench/internal/driver"
	"weir/internal/benchharness"
)

var columns = []string{"case", "tool", "records/s", "MB/s (least to most)", "CPU per record", "latency: p50, p99", "weir auto / this", "target"}

// result is what one run measured.
type result struct {
	bytes    float64 // of records that arrived, per second; those of the second edge if there is one
	cpu      float64 // µs of all processes per record
	lost     float64 // the percentage of the records that did not arrive
	p50, p99 float64 // µs
}

// medians returns the median of each figure, and the upper one of two.
func medians(rs []result) result {
	of := func(figure func(result) float64) float64 { return benchharness.Median(rs, figure) }
	return result{
		bytes: of(func(r result) float64 { return r.bytes }), cpu: of(func(r result) float64 { return r.cpu }),
		lost: of(func(r result) float64 { return r.lost }),
		p50:  of(func(r result) float64 { return r.p50 }), p99: of(func(r result) float64 { return r.p99 }),
	}
}

// print prints a row for each tool of the case. A tool without results has failed.
func (c benchCase) print(table driver.Table, results map[tool][]result) {
	for _, t := range c.tools {
		if len(results[t]) == 0 {
			table.PrintRow(c.name, string(t), "failed")
			continue
		}
		m := medians(results[t])
		var records, rate, cpu, latency, ratio, target string
		if c.light {
			latency = fmt.Sprintf("%.0f µs, %.0f µs", m.p50, m.p99)
		} else {
			records, cpu = fmt.Sprintf("%.0f", m.bytes/float64(c.size)), fmt.Sprintf("%.2f µs", m.cpu)
		}
		if m.lost > 0 {
			records += fmt.Sprintf(" (%.2g %% lost)", m.lost)
		}
		if rates := benchharness.Sorted(results[t], func(r result) float64 { return r.bytes / 1e6 }); !c.light || c.bulk > 0 {
			rate = fmt.Sprintf("%.1f (%.1f to %.1f)", m.bytes/1e6, rates[0], rates[len(rates)-1])
		}
		switch auto := results[weirAuto]; {
		case t == weirAuto:
			target = driver.FormatMinTarget(m.bytes/1e6, c.rate/1e6, " MB/s")
		case len(auto) > 0 && c.light:
			ratio = fmt.Sprintf("%.2f of its p50", medians(auto).p50/m.p50)
		case len(auto) > 0:
			share := medians(auto).bytes / m.bytes
			ratio, target = fmt.Sprintf("%.2f", share), driver.FormatMinTarget(share, c.ratios[t], "")
		}
		table.PrintRow(c.name, string(t), records, rate, cpu, latency, ratio, target)
	}
}
