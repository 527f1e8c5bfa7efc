package spec

import (
	"time"
	_ "time/tzdata" // a machine may have no zone files
)

// zone reads the name of a time zone. Local is none: nodes would disagree on it.
func (d *decoder) zone(n yamlNode) (string, error) {
	name, err := d.text(n, "zone")
	if err != nil {
		return "", err
	}
	if _, err := time.LoadLocation(name); err != nil || name == "Local" || name == "" {
		return "", d.fail(n, "zone %q is no time zone: write a name such as Europe/Berlin, America/New_York or UTC", name)
	}
	return name, nil
}
