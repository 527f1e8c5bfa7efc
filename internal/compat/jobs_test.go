package compat

import (
	"fmt"
	"testing"

	"weir/internal/tier"
)

var jobRoles = []string{"in", "work", "out"}

// jobsPipeline returns a pipeline whose worker blocks until the file "go" exists.
func jobsPipeline(tap string) string {
	return `pipeline: p
graph: in -> work -> out
roles:
  in:   {tap: ` + tap + `}
  work: {sh: 'until [ -e go ]; do sleep 0.05; done; cat'}
  out:  {sink: result}
`
}

// runAt runs a command against m, using the same binary that m runs. The command must succeed.
func (c *testCluster) runAt(m *member, args ...string) string {
	c.t.Helper()
	return c.run(m.program, append(args, "--addr", "unix:"+c.socket(m))...)
}

// submit submits a job whose ID and document are both the given number.
func (c *testCluster) submit(m *member, job int, flags ...string) {
	c.t.Helper()
	c.runAt(m, append([]string{"submit", "p", fmt.Sprint(job), "--id", fmt.Sprint(job)}, flags...)...)
}

func (c *testCluster) checkJobsFinish(m *member, jobs ...int) {
	c.t.Helper()
	for _, job := range jobs {
		if got := c.runAt(m, "jobs", "wait", fmt.Sprint(job)); got != fmt.Sprintln(job) {
			c.t.Errorf("job %d has the result %q", job, got)
		}
	}
}

func (c *testCluster) kill(m *member) {
	m.process.exitExpected = true
	must(c.t, m.process.cmd.Process.Kill())
	<-m.process.done
}

// These pipelines use limits whose stored form is close to that of the defaults, which release 0.4.0 raised.
func TestOpenJobsSurviveAnUpgrade(t *testing.T) {
	tier.In(t, tier.Soak)
	old := releaseBinary(t, "0.3.0")
	for tap, needsApply := range map[string]bool{"jobs": false, "{jobs: {bytes: 4MiB}}": false, "{jobs: {max: 10000}}": true} {
		t.Run(tap, func(t *testing.T) {
			c := startCluster(t, old, jobsPipeline(tap), jobRoles)
			m := c.members[0]
			for job := range 3 {
				c.submit(m, job)
			}
			c.kill(m)
			m.program = currentBinary
			c.join(m)
			c.await("a leader", func() bool { return c.statusOf(m).Quorum })
			c.submit(m, 3, "--delay", "1ms")
			c.runAt(m, "apply", "p.yaml")
			if version := c.statusOf(m).Pipelines[0].Version; version > 1 != needsApply {
				t.Errorf("the unchanged file gives version %d", version)
			}
			c.write("go", "")
			c.checkJobsFinish(m, 0, 1, 2, 3)
		})
	}
}

func TestJobsOnMixedReleases(t *testing.T) {
	tier.In(t, tier.Soak)
	c := startCluster(t, releaseBinary(t, previousRelease), jobsPipeline("jobs"), jobRoles, jobRoles, jobRoles)
	c.write("go", "")
	n1, n2, n3 := c.members[0], c.members[1], c.members[2]
	c.replace(n1, currentBinary)
	c.replace(n2, currentBinary)
	for job, m := range c.members {
		c.submit(m, job, "--delay", "1ms", "--priority", "1")
	}
	c.checkJobsFinish(n1, 0, 1, 2)
	c.runAt(n1, "jobs", "retry", "0")
	c.checkJobsFinish(n3, 0, 1, 2)

	c.runAt(n1, "pause", "p")
	c.submit(n3, 3)
	c.replace(n3, currentBinary)
	c.runAt(n3, "resume", "p")
	c.checkJobsFinish(n2, 3)
}
