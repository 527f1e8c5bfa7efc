package text

import (
	"fmt"
	"regexp"
	"time"

	"weir/internal/base/jsonl"
	"weir/internal/base/keys"
)

const (
	// waitDefault is far more than a program needs to print a stack trace.
	waitDefault = time.Second
	waitMax     = time.Hour
	// patternBytesMax is the length of the longest pattern of multiline.
	patternBytesMax = 4 << 10
)

// Events says how the lines of a log become events. Its JSON is part of the program hash.
type Events struct {
	Format   string        `json:",omitempty"` // cri or docker; "": the lines are not wrapped
	Start    string        `json:",omitempty"` // matches the first line of an event
	Continue string        `json:",omitempty"` // matches its other lines
	Wait     time.Duration `json:",omitempty"` // for the next line of an event; 0 = 1 s
}

// String returns the settings that say where the events of a complete file end.
func (e *Events) String() string {
	return fmt.Sprintf("events %q %q %q", e.Format, e.Start, e.Continue)
}

// EventKeys declares format and multiline. If a tap has either, *to gets their settings.
func EventKeys(to **Events) keys.Set {
	e := new(Events)
	found := func() { *to = e }
	pattern := keys.Limited(patternBytesMax).Checked(checkPattern)
	set := keys.Set{
		"start":    pattern.Into(&e.Start, keys.Cuts, "A regular expression that matches the first line of each event."),
		"continue": pattern.Into(&e.Continue, keys.Cuts, "A regular expression that matches each line of an event but the first. Give either this or start."),
		"wait":     keys.Duration(waitMax).Into(&e.Wait, keys.Tunes, "How long the last event of a stream waits for its next line (default: 1s)."),
	}
	multiline := keys.Reading(set.Schema(), func(d *keys.Decoder, n keys.Node, key string) (*Events, error) {
		if keys.IsMapping(n) {
			if err := d.Mapping(n, key, set); err != nil {
				return e, err
			}
		}
		if (e.Start == "") == (e.Continue == "") {
			return e, d.Fail(n, `multiline must have either start or continue, as in {start: '^\d{4}-'}`)
		}
		return e, nil
	})
	return keys.Set{
		"format":    keys.OneOf("cri", "docker").Into(&e.Format, keys.Cuts, "The format of container logs, which the tap unwraps.").Then(found),
		"multiline": multiline.Into(to, keys.Cuts, "Joins the lines of an event, such as a stack trace."),
	}
}

func checkPattern(d *keys.Decoder, n keys.Node, pattern string) error {
	if _, err := regexp.Compile(pattern); err != nil {
		return d.Fail(n, "multiline: %v", err)
	}
	return nil
}

// PathType is the value of the key json.
var PathType = keys.Text.Checked(func(d *keys.Decoder, n keys.Node, path string) error {
	if _, err := jsonl.ParsePath(path); err != nil {
		return d.Fail(n, "json is %q: %v", keys.Clip(path), err)
	}
	return nil
})
