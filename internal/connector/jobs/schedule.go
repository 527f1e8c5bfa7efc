package jobs

import (
	"bytes"
	"cmp"
	"encoding/json"

	"weir/consensus/state"
	"weir/internal/configkey"
)

func (s *TapSettings) scheduleKeys() configkey.Set {
	document := configkey.NewType(configkey.AnyOf(configkey.TextSchema, configkey.Schema{"type": "object"}), readDocument)
	return configkey.Set{
		"schedule": configkey.Cron.Bind(&s.schedule.Cron, configkey.TuningOnly, "A cron line. The tap submits a job at each of its times."),
		"zone":     configkey.Zone.Bind(&s.schedule.Zone, configkey.TuningOnly, "The time zone of the schedule (default: UTC)."),
		"document": document.Bind(&s.schedule.Document, configkey.ChangesResults, "The document that the schedule submits, as a mapping or JSON text (default: an empty object)."),
	}
}

func checkSchedule(d *configkey.Decoder, n configkey.Node, s *TapSettings) error {
	if s.schedule.Cron != "" {
		s.schedule.Document = cmp.Or(s.schedule.Document, "{}")
		d.WarnIfZoneUnused(n, s.schedule.Cron, s.schedule.Zone)
		return nil
	}
	for _, key := range []string{"zone", "document"} {
		if at := configkey.ValueOf(n, key); at != nil {
			return d.Errorf(at, "jobs has %s, which goes with schedule", key)
		}
	}
	return nil
}

// readDocument returns one line of JSON. It takes no variables, since the log and the status show it.
func readDocument(d *configkey.Decoder, n configkey.Node, _ string) (string, error) {
	text, written := configkey.Scalar(n)
	if !written {
		text = string(appendJSON(nil, n))
	}
	var doc bytes.Buffer
	if json.Compact(&doc, []byte(text)) != nil || doc.Bytes()[0] != '{' {
		return "", d.Errorf(n, "document must be a mapping or a JSON object, as in {report: daily}")
	}
	if doc.Len() > state.JobBytesMax {
		return "", d.Errorf(n, "document has %d bytes, it can have %d", doc.Len(), state.JobBytesMax)
	}
	return doc.String(), nil
}

// appendJSON keeps the order of keys and the digits of numbers. A plain value that is no JSON, such as 007 or a date, is a text.
func appendJSON(b []byte, n configkey.Node) []byte {
	switch {
	case configkey.IsMapping(n):
		b = append(b, '{')
		for key, value := range configkey.Pairs(n) {
			b = append(appendText(b, key.Value), ':')
			b = append(appendJSON(b, value), ',')
		}
		return append(bytes.TrimSuffix(b, []byte(",")), '}')
	case configkey.IsList(n):
		b = append(b, '[')
		for _, item := range n.Content {
			b = append(appendJSON(b, item), ',')
		}
		return append(bytes.TrimSuffix(b, []byte(",")), ']')
	case configkey.IsNull(n):
		return append(b, "null"...)
	case n.Style == 0 && json.Valid([]byte(n.Value)):
		return append(b, n.Value...)
	}
	return appendText(b, n.Value)
}

func appendText(b []byte, text string) []byte {
	out := bytes.NewBuffer(b)
	encoder := json.NewEncoder(out)
	encoder.SetEscapeHTML(false)
	_ = encoder.Encode(text) // A text can be encoded.
	return out.Bytes()
}
