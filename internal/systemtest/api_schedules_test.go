package systemtest

import (
	"encoding/json"

	"weir/internal/specfile"
	"weir/node/api"
)

// checkScheduleRoutes is the part of TestContract that covers schedules. No node serves the pipeline, so its run lasts
// until the job is canceled.
func (c *contractClient) checkScheduleRoutes() {
	c.expect("POST /v1/pipelines/p/runs", "", 409, "has no schedule")
	f, err := specfile.Parse("r.yaml", []byte(scheduledPipeline), nil)
	if err != nil {
		c.t.Fatal(err)
	}
	revision, _ := json.Marshal(api.Revision{Pipeline: f.Pipeline})
	c.expect("PUT /v1/pipelines/r", string(revision), 200, `"next":1`)
	job := c.expect("POST /v1/pipelines/r/runs", "", 202, `"number":1,"state":"running".*"job":"(.+?)"`)
	c.expect("GET /v1/pipelines/r/runs/1?wait=10ms", "", 200, `"state":"running"`)
	c.expect("GET /v1/pipelines/r/runs/2", "", 404, "has no run 2")
	c.expect("DELETE /v1/jobs/"+job, "", 200, job)
	c.expect("GET /v1/pipelines/r/runs/1?wait=1m", "", 200, `"state":"failed".*"exit_code":1`)
	c.expect("GET /v1/status", "", 200, `"schedule":\{"cron":"0 3 29 2 \*","zone":"UTC"`)
	c.expect("DELETE /v1/pipelines/r", "", 200, `"name":"r"`)
}

const scheduledPipeline = `
pipeline: r
graph: due -> ended
roles:
  due:   {tap: {jobs: {schedule: '0 3 29 2 *'}}}
  ended: {sink: result}
`
