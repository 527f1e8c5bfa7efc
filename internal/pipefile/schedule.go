package pipefile

import (
	"maps"
	"slices"

	"weir/internal/configkey"
)

// checkSchedule validates two top-level keys of a pipeline file: "schedule", a cron expression, and "zone", its time
// zone. A schedule runs the pipeline repeatedly, so every tap must come to an end, and must be able to deliver input
// again in the next run.
func (d *fileDecoder) checkSchedule(doc configkey.Node) error {
	scheduleNode := configkey.ValueOf(doc, "schedule")
	if scheduleNode == nil {
		if zone := configkey.ValueOf(doc, "zone"); zone != nil {
			return d.Errorf(zone, "the file has zone, which is valid only with schedule")
		}
		return nil
	}
	// Warn if the time zone makes no difference to this cron expression.
	d.WarnIfZoneUnused(doc, d.file.Pipeline.Schedule.Cron, d.file.Pipeline.Schedule.Zone)
	for _, name := range slices.Sorted(maps.Keys(d.file.Roles)) {
		switch t := d.file.Roles[name].tapTraits(); {
		case t.Jobs != nil:
			return d.Errorf(scheduleNode, "a schedule needs a pipeline that ends, and role %s waits for jobs: move schedule under its jobs setting", name)
		case t.Stdin:
			return d.Errorf(scheduleNode, "a schedule needs input for each run, and role %s reads stdin, which ends only once", name)
		case t.Endless, t.Unserved: // The tap is unbounded, or no node serves it because "weir put" supplies its records.
			return d.Errorf(scheduleNode, "a schedule needs a pipeline that ends, and the tap of role %s never does", name)
		case t.Spent != "": // The first run uses up the tap's input, and Spent is a message that says why.
			return d.Errorf(scheduleNode, "a schedule needs input for each run, and role %s %s", name, t.Spent)
		}
	}
	return nil
}
