package text

import (
	"fmt"
	"regexp"
	"time"

	"weir/internal/base/jsonl"
	"weir/internal/configkey"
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
	pattern := keys.LimitedText(patternBytesMax).WithCheck(checkPattern)
	set := keys.Set{
		"start":    pattern.Bind(&e.Start, keys.ChangesRecordIDs, "A regular expression that matches the first line of each event."),
		"continue": pattern.Bind(&e.Continue, keys.ChangesRecordIDs, "A regular expression that matches each line of an event but the first. Give either this or start."),
		"wait":     keys.Duration(waitMax).Bind(&e.Wait, keys.TuningOnly, "How long the last event of a stream waits for its next line (default: 1s)."),
	}
	multiline := keys.NewType(set.Schema(), func(d *keys.Decoder, n keys.Node, key string) (*Events, error) {
		if keys.IsMapping(n) {
			if err := d.DecodeMapping(n, key, set); err != nil {
				return e, err
			}
		}
		if (e.Start == "") == (e.Continue == "") {
			return e, d.Errorf(n, `multiline must have either start or continue, as in {start: '^\d{4}-'}`)
		}
		return e, nil
	})
	return keys.Set{
		"format":    keys.OneOf("cri", "docker").Bind(&e.Format, keys.ChangesRecordIDs, "The format of container logs, which the tap unwraps.").OnPresent(found),
		"multiline": multiline.Bind(to, keys.ChangesRecordIDs, "Joins the lines of an event, such as a stack trace."),
	}
}

func checkPattern(d *keys.Decoder, n keys.Node, pattern string) error {
	if _, err := regexp.Compile(pattern); err != nil {
		return d.Errorf(n, "multiline: %v", err)
	}
	return nil
}

// JSONPathType is the value of the key json.
var JSONPathType = keys.Text.WithCheck(func(d *keys.Decoder, n keys.Node, path string) error {
	if _, err := jsonl.ParsePath(path); err != nil {
		return d.Errorf(n, "json is %q: %v", keys.Truncate(path), err)
	}
	return nil
})
