package jobs

import (
	"fmt"
	"maps"
	"testing"

	"weir/node/api"
)

// The counts are of all jobs that a search finds, and the job with the very id is listed however old it is.
func TestListCountsAndSearches(t *testing.T) {
	all := map[string]int{"done": 2250, "failed": 250}
	for _, c := range []struct {
		pick   api.PickJobs
		first  string
		more   int
		counts map[string]int
	}{
		{api.PickJobs{Limit: 5000}, "Job-2500", 1500, all},
		{api.PickJobs{Limit: 1, State: "done"}, "Job-2499", 2249, all},
		{api.PickJobs{Limit: 1, ID: "Job-1"}, "Job-1", 1110, map[string]int{"done": 1000, "failed": 111}},
		{api.PickJobs{Limit: 1, ID: "p/Job-1"}, "Job-1", 1110, map[string]int{"done": 1000, "failed": 111}},
		{api.PickJobs{Limit: 1, ID: "jOB-777"}, "Job-777", 0, map[string]int{"done": 1}},
		{api.PickJobs{Limit: 1, ID: "2345", State: "failed"}, "", 0, map[string]int{"done": 1}},
		{api.PickJobs{Limit: 1, ID: "q/Job-1"}, "", 0, nil},
		{api.PickJobs{Limit: 1, ID: "p"}, "", 0, nil},
		{api.PickJobs{Limit: 1, ID: ".*"}, "", 0, nil},
	} {
		var found []api.Job
		for n := 1; n <= 2500; n++ {
			job := api.Job{ID: fmt.Sprint("Job-", n), Pipeline: "p", State: "done", AcceptedMS: int64(n)}
			if n%10 == 0 {
				job.State = "failed"
			}
			if matches(job.Pipeline, job.ID, c.pick.ID) {
				found = append(found, job)
			}
		}
		list, first := listOf(found, c.pick), ""
		if len(list.Jobs) > 0 {
			first = list.Jobs[0].ID
		}
		if first != c.first || list.More != c.more || !maps.Equal(list.Counts, c.counts) {
			t.Errorf("%+v: %q comes first, with %d more and the counts %v", c.pick, first, list.More, list.Counts)
		}
	}
}
