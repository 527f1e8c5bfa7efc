package s3config

import (
	"fmt"
	"strings"
	"time"
	"unicode/utf8"

	"weir/internal/connector"
	"weir/internal/connector/file/perrecord"
	"weir/internal/connector/fileseries"
	"weir/internal/expr/urltemplate"
	"weir/stream"
)

// RecordObjectKey returns the key of the object for a record, in two parts: the leading directories that do not depend
// on the record, and the rest.
func RecordObjectKey(nameExpander *fileseries.NameExpander, r *stream.Record, now time.Time) (prefix, name string, _ error) {
	key, err := nameExpander.Name(r.Body, now)
	if err != nil {
		return "", "", err
	}
	// The prefix has no per-record placeholder, so no record can direct its object to a key outside of it.
	prefix, template := splitObjectKey(string(key))
	name, err = perrecord.ExpandFileName(template, r)
	if err == nil && !utf8.ValidString(name) {
		err = fmt.Errorf("its object cannot be called %q, which is not UTF-8", name)
	}
	return prefix, name, err
}

// NewRecordKeyValidator returns a function that finds the records for which no valid object key can be built, without
// contacting the store. It is for a sink that stores each record as an object. It returns nil if the address is
// unusable.
func NewRecordKeyValidator(address string, env connector.SinkEnv) connector.RejectFunc {
	addr, err := urltemplate.ParseS3(env.ExpandNode(address)) // ExpandNode fills in {node}
	if err != nil || strings.Contains(addr.Key, "${") {       // The address contains an unresolved variable.
		return nil
	}
	nameExpander := fileseries.NewNameExpander(addr.Key, env.Time, fileseries.PathAlphabet)
	// A record is accepted or rejected as a unit, since all its lines go into one object.
	return connector.RejectWholeRecord(func(r *stream.Record) error {
		_, _, err := RecordObjectKey(nameExpander, r, time.Now())
		return err
	})
}

// splitObjectKey splits a key template into its leading directories that do not depend on the record, and the rest.
func splitObjectKey(key string) (prefix, name string) {
	// {date} and {node} do not depend on the record. Hide them from the search for the first placeholder, with text of equal
	// length so that the offsets remain valid for key.
	masked := strings.NewReplacer("{date}", "------", "{node}", "------").Replace(key)
	fixed, _, _ := strings.Cut(masked, "{")
	split := strings.LastIndex(fixed, "/") + 1
	return key[:split], key[split:]
}
