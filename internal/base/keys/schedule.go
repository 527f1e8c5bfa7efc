package keys

import "weir/internal/base/cron"

// Cron is a cron line that fires.
var Cron = Text.Checked(func(d *Decoder, n Node, line string) error {
	if _, err := cron.Parse(line, ""); err != nil {
		return d.Fail(n, "%v", err)
	}
	return nil
})

// Zone is the time zone of a Cron.
var Zone = Text.Checked(func(d *Decoder, n Node, name string) error {
	if _, err := cron.Zone(name); err != nil {
		return d.Fail(n, "%v", err)
	}
	return nil
})
