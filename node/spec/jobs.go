package spec

import (
	"weir/topology"
)

const (
	// jobsMax is how many jobs of a pipeline may be open by default, and the most.
	jobsMax = 10_000
	// jobsHistory is how many ended ones are kept by default, and the most.
	jobsHistory = 10_000
	// jobsBytesMin and jobsBytesMax limit bytes. The least holds the largest job. The most is what the log holds for all pipelines.
	jobsBytesMin, jobsBytesMax = 128 << 10, 4 << 20
)

// jobs reads the limits of a tap: jobs.
func (d *decoder) jobs(n yamlNode) (*JobsTap, error) {
	j := JobsTap{Max: jobsMax, History: jobsHistory}
	err := d.mapping(n, "jobs", keys{
		"max":     d.count(&j.Max, jobsMax),
		"history": d.count(&j.History, jobsHistory),
		"timeout": upTo(&j.Timeout, d.duration, takeoverMax),
		"partial": d.flag(&j.Partial),
		"bytes": func(_, v yamlNode) (err error) {
			if j.Bytes, err = d.size(v, "bytes", jobsBytesMax); err == nil && j.Bytes < jobsBytesMin {
				err = d.fail(v, "bytes must be at least %dKiB, so that the largest job fits", jobsBytesMin>>10)
			}
			return err
		},
	})
	return &j, err
}

// jobs is what the log knows of a tap: jobs.
func (r Role) jobs() *topology.Jobs {
	if r.Tap == nil || r.Tap.Jobs == nil {
		return nil
	}
	j := r.Tap.Jobs
	return &topology.Jobs{Max: j.Max, Bytes: j.Bytes, History: j.History, Timeout: j.Timeout, Partial: j.Partial}
}
