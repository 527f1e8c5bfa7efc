package text

import (
	"fmt"
	"time"

	"weir/internal/base/jsonl"
	"weir/internal/configkey"
	"weir/internal/expr/pattern"
)

const (
	// defaultEventTimeout is how long an event waits for its next line. It is far more than a program needs to print a
	// stack trace.
	defaultEventTimeout = time.Second
	maxEventTimeout     = time.Hour
	// maxPatternBytes limits the length of a multiline pattern.
	maxPatternBytes = 4 << 10
)

// Events holds the settings with which a tap turns the lines of a log into events, which are JSON objects whose message
// may span several lines. Nodes check that they run the same role by comparing a hash of its settings, and the JSON
// encoding of Events is part of that hash.
type Events struct {
	Format   string        `json:",omitempty"` // the container log format to unwrap, "cri" or "docker"; "" for plain lines
	Start    string        `json:",omitempty"` // a regular expression for the first line of an event
	Continue string        `json:",omitempty"` // a regular expression for all other lines of an event
	Wait     time.Duration `json:",omitempty"` // how long to wait for an event's next line; 0 means 1 s
}

// String returns the settings that determine where events begin and end. A tap's positions contain a hash of this
// string, which shows whether a position was stored under other settings. Wait is omitted, because a tap waits for an
// event's next line only at the end of a file that is still growing.
func (e *Events) String() string {
	return fmt.Sprintf("events %q %q %q", e.Format, e.Start, e.Continue)
}

// EventKeys declares the pipeline file keys "format" and "multiline". If a tap has either, *dst is set to the parsed
// settings.
func EventKeys(dst **Events) configkey.Set {
	e := new(Events)
	enable := func() { *dst = e }
	pattern := configkey.LimitedText(maxPatternBytes).WithCheck(checkPattern)
	// Bind ties a key to a field. Its second argument says what editing the key means for a pipeline that has already run:
	// the edit either changes the IDs of the records, or only tunes how the tap runs.
	multilineKeys := configkey.Set{
		"start": pattern.Bind(&e.Start, configkey.ChangesRecordIDs, "A regular expression that matches the first line of each event."),
		"continue": pattern.Bind(&e.Continue, configkey.ChangesRecordIDs,
			"A regular expression that matches each line of an event but the first. Give either this or start."),
		"wait": configkey.Duration(maxEventTimeout).Bind(&e.Wait, configkey.TuningOnly,
			"How long the last event of a stream waits for its next line (default: 1s)."),
	}
	multiline := configkey.NewType(multilineKeys.Schema(), func(d *configkey.Decoder, n configkey.Node, key string) (*Events, error) {
		if configkey.IsMapping(n) {
			if err := d.DecodeMapping(n, key, multilineKeys); err != nil {
				return e, err
			}
		}
		if (e.Start == "") == (e.Continue == "") {
			return e, d.Errorf(n, `multiline must have either start or continue, as in {start: '^\d{4}-'}`)
		}
		return e, nil
	})
	return configkey.Set{
		"format": configkey.OneOf("cri", "docker").Bind(&e.Format, configkey.ChangesRecordIDs,
			"The format of container logs, which the tap unwraps.").OnPresent(enable),
		"multiline": multiline.Bind(dst, configkey.ChangesRecordIDs, "Joins the lines of an event, such as a stack trace."),
	}
}

func checkPattern(d *configkey.Decoder, n configkey.Node, text string) error {
	if _, err := pattern.Compile(text); err != nil {
		return d.Errorf(n, "multiline: %v", err)
	}
	return nil
}

// JSONPathType parses and validates the value of the pipeline file key "json". That value is a jq path, such as
// .Records[], which selects the values of a JSON file that the tap emits as lines.
var JSONPathType = configkey.Text.WithCheck(func(d *configkey.Decoder, n configkey.Node, path string) error {
	if _, err := jsonl.ParsePath(path); err != nil {
		return d.Errorf(n, "json is %q: %v", configkey.Truncate(path), err)
	}
	return nil
})
