package jobs

import (
	"bytes"
	"cmp"
	"encoding/json"

	"weir/consensus/state"
	"weir/internal/configkey"
)

// scheduleKeys declares the keys of the pipeline file with which a "jobs" tap submits a job on a cron schedule.
//
// Bind connects a key to the field that receives its value. Its second argument says what happens if the user edits the
// key after the pipeline has run. With TuningOnly no result changes, and with ChangesResults later results do.
func (s *TapSettings) scheduleKeys() configkey.Set {
	document := configkey.NewType(configkey.AnyOf(configkey.TextSchema, configkey.Schema{"type": "object"}), readDocument)
	return configkey.Set{
		"schedule": configkey.Cron.Bind(&s.schedule.Cron, configkey.TuningOnly, "A cron line. The tap submits a job at each of its times."),
		"zone":     configkey.Zone.Bind(&s.schedule.Zone, configkey.TuningOnly, "The time zone of the schedule (default: UTC)."),
		"document": document.Bind(&s.schedule.Document, configkey.ChangesResults,
			"The document that the schedule submits, as a mapping or JSON text (default: an empty object)."),
	}
}

// finalizeSchedule completes and validates the schedule after the tap's keys, the YAML mapping n, have been decoded. It
// fills in the default document, and warns if the time zone makes no difference to the cron expression. Without a
// "schedule" key, it rejects the keys "zone" and "document".
func finalizeSchedule(d *configkey.Decoder, n configkey.Node, s *TapSettings) error {
	if s.schedule.Cron != "" {
		s.schedule.Document = cmp.Or(s.schedule.Document, "{}")
		d.WarnIfZoneUnused(n, s.schedule.Cron, s.schedule.Zone)
		return nil
	}
	for _, key := range []string{"zone", "document"} {
		if node := configkey.ValueOf(n, key); node != nil {
			return d.Errorf(node, "jobs has %s, which is valid only with schedule", key)
		}
	}
	return nil
}

// readDocument parses the document of the scheduled job, a YAML mapping or JSON text, into one line of JSON. It does not
// expand environment variables such as ${NAME}. They may hold secrets, and the document is visible in the Raft log and
// in the output of "weir status".
func readDocument(d *configkey.Decoder, n configkey.Node, _ string) (string, error) {
	text, isScalar := configkey.Scalar(n)
	if !isScalar {
		text = string(appendJSON(nil, n))
	}
	var doc bytes.Buffer
	if json.Compact(&doc, []byte(text)) != nil || doc.Bytes()[0] != '{' {
		return "", d.Errorf(n, "document must be a mapping or a JSON object, as in {report: daily}")
	}
	if doc.Len() > state.JobBytesMax {
		return "", d.Errorf(n, "document has %d bytes; the limit is %d", doc.Len(), state.JobBytesMax)
	}
	return doc.String(), nil
}

// appendJSON appends a YAML node as JSON, preserving the order of keys and the digits of numbers. An unquoted scalar
// that is not valid JSON, such as 007 or a date, becomes a string.
func appendJSON(b []byte, n configkey.Node) []byte {
	switch {
	case configkey.IsMapping(n):
		b = append(b, '{')
		for key, value := range configkey.Pairs(n) {
			b = append(appendJSONString(b, key.Value), ':')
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
	case n.Style == 0 && json.Valid([]byte(n.Value)): // Style 0 is an unquoted YAML scalar.
		return append(b, n.Value...)
	}
	return appendJSONString(b, n.Value)
}

func appendJSONString(b []byte, text string) []byte {
	out := bytes.NewBuffer(b)
	encoder := json.NewEncoder(out)
	encoder.SetEscapeHTML(false)
	_ = encoder.Encode(text) // Encoding a string cannot fail.
	return out.Bytes()
}
