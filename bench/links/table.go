//go:build linux

package main

import (
	"fmt"

	"weir/bench/internal/driver"
	"weir/internal/cli/benchharness"
)

var tableColumns = []string{"case", "tool", "records/s", "MB/s (least to most)", "CPU per record", "latency: p50, p99", "weir auto / this", "target"}

// runResult is what one run of one tool measured. A tool is one of the ways to move records that the benchmark compares,
// and a case is the workload that it gives them. A light-load case sends at a fixed rate and measures latency, possibly
// beside bulk traffic in the background. All other cases measure throughput.
type runResult struct {
	// bytesPerSecond is the rate at which records arrived. If the case has background traffic, it is the rate of that traffic.
	bytesPerSecond     float64
	cpuMicrosPerRecord float64 // summed over all processes
	lostPercent        float64 // percentage of the sent records that did not arrive
	p50, p99           float64 // latency percentiles, in µs
}

// medianResult returns the median of each metric, taken independently. Of two middle values it takes the upper one.
func medianResult(results []runResult) runResult {
	medianOf := func(metric func(runResult) float64) float64 { return benchharness.Median(results, metric) }
	return runResult{
		bytesPerSecond:     medianOf(func(r runResult) float64 { return r.bytesPerSecond }),
		cpuMicrosPerRecord: medianOf(func(r runResult) float64 { return r.cpuMicrosPerRecord }),
		lostPercent:        medianOf(func(r runResult) float64 { return r.lostPercent }),
		p50:                medianOf(func(r runResult) float64 { return r.p50 }), p99: medianOf(func(r runResult) float64 { return r.p99 }),
	}
}

// printRows prints a table row for each tool of the case. Each tool is compared with weirAuto, which is weir with
// automatic compression. A tool without results is shown as failed.
//
// The column "target" shows the minimum that weirAuto should reach, and whether it has missed it. In its own row, that
// is a throughput (minBytesPerSecond). In another tool's row, it is a multiple of that tool's throughput (minRatios).
func (c benchCase) printRows(table driver.Table, results map[tool][]runResult) {
	for _, t := range c.tools {
		if len(results[t]) == 0 {
			table.PrintRow(c.name, string(t), "failed")
			continue
		}
		median := medianResult(results[t])
		var records, rate, cpu, latency, ratio, target string
		if c.isLightLoad {
			latency = fmt.Sprintf("%.0f µs, %.0f µs", median.p50, median.p99)
		} else {
			records, cpu = fmt.Sprintf("%.0f", median.bytesPerSecond/float64(c.recordBytes)), fmt.Sprintf("%.2f µs", median.cpuMicrosPerRecord)
		}
		if median.lostPercent > 0 {
			records += fmt.Sprintf(" (%.2g %% lost)", median.lostPercent)
		}
		// At light load the rate is fixed, so show a throughput only if there is background traffic, whose records have the size
		// bulkRecordBytes.
		if rates := benchharness.Sorted(results[t], func(r runResult) float64 { return r.bytesPerSecond / 1e6 }); !c.isLightLoad || c.bulkRecordBytes > 0 {
			rate = fmt.Sprintf("%.1f (%.1f to %.1f)", median.bytesPerSecond/1e6, rates[0], rates[len(rates)-1])
		}
		switch autoResults := results[weirAuto]; {
		case t == weirAuto:
			target = driver.FormatMinTarget(median.bytesPerSecond/1e6, c.minBytesPerSecond/1e6, " MB/s")
		case len(autoResults) > 0 && c.isLightLoad:
			ratio = fmt.Sprintf("%.2f of its p50", medianResult(autoResults).p50/median.p50)
		case len(autoResults) > 0 && c.minShares[t] > 0:
			share := median.bytesPerSecond / medianResult(autoResults).bytesPerSecond
			ratio, target = fmt.Sprintf("1 / %.2f", share), "1 / "+driver.FormatMinTarget(share, c.minShares[t], "")
		case len(autoResults) > 0:
			relativeRate := medianResult(autoResults).bytesPerSecond / median.bytesPerSecond
			ratio, target = fmt.Sprintf("%.2f", relativeRate), driver.FormatMinTarget(relativeRate, c.minRatios[t], "")
		}
		table.PrintRow(c.name, string(t), records, rate, cpu, latency, ratio, target)
	}
}
