package pipefile

// This file has the parsers for those keys of a role in the pipeline file whose values have their own syntax, such as
// 1s..10m or 200/s. Each parser gets the key's value as the YAML node n.

import (
	"strconv"
	"strings"
	"time"
	_ "time/tzdata" // A machine may have no zone files.

	"weir/internal/configkey"
	"weir/topology"
)

// maxBackoff is the longest delay between two attempts that a file may set. It equals maxDeadline, the longest time that a
// file may allow for one attempt.
const maxBackoff = maxDeadline

// Backoff holds the first and the longest delay between two attempts of a record. The zero value selects the node's
// default.
type Backoff struct {
	Min, Max time.Duration
}

// readBackoff parses the key `backoff`, which is a range of delays such as 1s..10m, or a single constant delay.
func readBackoff(d *configkey.Decoder, n configkey.Node, _ string) (Backoff, error) {
	s, ok := configkey.Scalar(n)
	if !ok {
		return Backoff{}, d.Errorf(n, "backoff must be the initial and maximum delay, such as 1s..10m, not %s", configkey.DescribeNode(n))
	}
	first, longest, isRange := strings.Cut(s, "..")
	if !isRange {
		longest = first
	}
	minDelay, errMin := time.ParseDuration(strings.TrimSpace(first))
	maxDelay, errMax := time.ParseDuration(strings.TrimSpace(longest))
	switch {
	case errMin != nil || errMax != nil || strings.HasPrefix(longest, "."): // With three dots, as in 1s...5m, the second delay would parse as half a minute.
		return Backoff{}, d.Errorf(n, "backoff is %q: write the initial and maximum delay, such as 1s..10m, or a fixed delay, such as 5s", configkey.Truncate(s))
	case minDelay > maxDelay:
		return Backoff{}, d.Errorf(n, "backoff is %s: the initial delay exceeds the maximum", configkey.Truncate(s))
	case minDelay < time.Millisecond || maxDelay > maxBackoff:
		return Backoff{}, d.Errorf(n, "backoff is %s, but a delay must be 1ms to %gh", configkey.Truncate(s), maxBackoff.Hours())
	}
	return Backoff{minDelay, maxDelay}, nil
}

// secondsPerUnit maps the time unit of a rate to its length in seconds.
var secondsPerUnit = map[string]float64{"s": 1, "m": 60, "h": 3600}

// readRate parses the key `rate`, such as 200/s, 10/m or 1000/h, and returns it per second.
func readRate(d *configkey.Decoder, n configkey.Node, _ string) (float64, error) {
	s, ok := configkey.Scalar(n)
	if !ok {
		return 0, d.Errorf(n, "rate must be a count per unit of time, such as 200/s, 10/m or 1000/h, not %s", configkey.DescribeNode(n))
	}
	number, unit, _ := strings.Cut(s, "/")
	count, err := strconv.ParseUint(strings.TrimSpace(number), 10, 32)
	seconds := secondsPerUnit[strings.TrimSpace(unit)]
	if err != nil || count == 0 || seconds == 0 {
		return 0, d.Errorf(n, "rate is %q: write it as 200/s, 10/m or 1000/h, with a whole number of 1 or more", s)
	}
	return float64(count) / seconds, nil
}

// readZone parses the key `zone`, which names a time zone. It rejects "Local", because nodes may be in different zones.
func readZone(d *configkey.Decoder, n configkey.Node, _ string) (string, error) {
	name, err := d.Text(n, "zone")
	if err != nil {
		return "", err
	}
	if _, err := time.LoadLocation(name); err != nil || name == "Local" || name == "" {
		return "", d.Errorf(n, "zone %q is not a time zone: write a name such as Europe/Berlin, America/New_York or UTC", name)
	}
	return name, nil
}

// readTakeover parses the key `takeover`. It applies to a tap whose partitions several nodes divide among themselves, and says
// how long they wait for an unresponsive node before they take over its partitions.
func readTakeover(d *configkey.Decoder, n configkey.Node, _ string) (time.Duration, error) {
	if s, ok := configkey.Scalar(n); ok && s == "never" {
		return topology.TakeoverNever, nil
	}
	return d.Duration(n, "takeover", maxTakeoverDelay)
}

// readExitCodes parses the key `ok`, which lists the exit codes of a program that count as success. The result always
// includes 0.
func readExitCodes(d *configkey.Decoder, n configkey.Node, _ string) ([]int, error) {
	codes, err := configkey.DecodeList(d, n, "ok", "[0, 1]", func(v configkey.Node) (int, error) { return d.Int(v, "an exit code", 0, 255) })
	return configkey.SortedUnique(append(codes, 0)), err
}

// readTags parses the key `needs`, which lists the tags that a node must have to serve the role.
func readTags(d *configkey.Decoder, n configkey.Node, _ string) ([]string, error) {
	if n = configkey.AsList(n); len(n.Content) > topology.TagsMax {
		return nil, d.Errorf(n, "needs has %d tags; the limit is %d", len(n.Content), topology.TagsMax)
	}
	// The strings are for error messages: the key, an example of its value, and how to refer to an element.
	tags, err := configkey.DecodeList(d, n, "needs", "[gpu]", func(v configkey.Node) (string, error) { return readName(d, v, "a tag", "a tag: ") })
	return configkey.SortedUnique(tags), err
}
