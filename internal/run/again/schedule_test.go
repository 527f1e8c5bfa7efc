package again

import "testing"

func TestCheckSchedule(t *testing.T) {
	for graph, refused := range map[string]bool{
		"file -> sort -> out":         false,
		"file -> hourly -> upsert":    false,
		"file -> visits -> upsert":    true,
		"file -> sort -> out, upsert": true,
		"stdin -> step -> out":        false,
		"stdin -> hourly -> out":      true,
	} {
		f := parse(t, graph)
		f.Pipeline.Schedule.Cron = "@daily"
		if err := CheckSchedule(f); (err != nil) != refused {
			t.Errorf("%s: %v", graph, err)
		}
	}
}
