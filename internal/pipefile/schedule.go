package pipefile

import (
	"maps"
	"slices"

	"weir/internal/configkey"
)

// checkSchedule refuses a schedule at the top of a file whose roles cannot keep it.
func (d *decoder) checkSchedule(doc configkey.Node) error {
	at := configkey.ValueOf(doc, "schedule")
	if at == nil {
		if zone := configkey.ValueOf(doc, "zone"); zone != nil {
			return d.Errorf(zone, "the file has zone, which goes with schedule")
		}
		return nil
	}
	d.WarnIfZoneUnused(doc, d.f.Pipeline.Schedule.Cron, d.f.Pipeline.Schedule.Zone)
	for _, name := range slices.Sorted(maps.Keys(d.f.Roles)) {
		switch t := d.f.Roles[name].tap(); {
		case t.Jobs != nil:
			return d.Errorf(at, "a schedule needs a pipeline that ends, and role %s waits for jobs: move schedule below its key jobs", name)
		case t.Stdin:
			return d.Errorf(at, "a schedule needs input for each run, and role %s reads stdin, which ends only once", name)
		case t.Endless, t.Unserved:
			return d.Errorf(at, "a schedule needs a pipeline that ends, and the tap of role %s never does", name)
		case t.Spent != "":
			return d.Errorf(at, "a schedule needs input for each run, and role %s %s", name, t.Spent)
		}
	}
	return nil
}
