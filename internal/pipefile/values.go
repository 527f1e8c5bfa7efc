package pipefile

// This file reads the values of the keys of a role that have a form of their own. It is pure.

import (
	"strconv"
	"strings"
	"time"
	_ "time/tzdata" // A machine may have no zone files.

	"weir/internal/configkey"
	"weir/topology"
)

// backoffMax is the longest pause between two attempts: a day, as for one attempt.
const backoffMax = deadlineMax

// Backoff is the first pause between two attempts of a record, and the longest. The zero value is the node's default.
type Backoff struct {
	Min, Max time.Duration
}

// readBackoff reads two times, as 1s..10m, or one for all pauses.
func readBackoff(d *configkey.Decoder, n configkey.Node, _ string) (Backoff, error) {
	s, ok := configkey.Scalar(n)
	if !ok {
		return Backoff{}, d.Errorf(n, "backoff must be the first pause and the longest, as 1s..10m, not %s", configkey.DescribeNode(n))
	}
	first, longest, both := strings.Cut(s, "..")
	if !both {
		longest = first
	}
	least, errMin := time.ParseDuration(strings.TrimSpace(first))
	most, errMax := time.ParseDuration(strings.TrimSpace(longest))
	switch {
	case errMin != nil || errMax != nil || strings.HasPrefix(longest, "."):
		return Backoff{}, d.Errorf(n, "backoff is %q: write the first pause and the longest, as 1s..10m, or one for all, as 5s", configkey.Truncate(s))
	case least > most:
		return Backoff{}, d.Errorf(n, "backoff is %s: the first pause is longer than the longest", configkey.Truncate(s))
	case least < time.Millisecond || most > backoffMax:
		return Backoff{}, d.Errorf(n, "backoff is %s, a pause can be 1ms to %gh", configkey.Truncate(s), backoffMax.Hours())
	}
	return Backoff{least, most}, nil
}

// rateSeconds is how long the time of a rate is.
var rateSeconds = map[string]float64{"s": 1, "m": 60, "h": 3600}

// readRate reads a rate, as 200/s, 10/m or 1000/h, and returns it a second.
func readRate(d *configkey.Decoder, n configkey.Node, _ string) (float64, error) {
	s, ok := configkey.Scalar(n)
	if !ok {
		return 0, d.Errorf(n, "rate must be a number in a time, as 200/s, 10/m or 1000/h, not %s", configkey.DescribeNode(n))
	}
	number, time, _ := strings.Cut(s, "/")
	count, err := strconv.ParseUint(strings.TrimSpace(number), 10, 32)
	seconds := rateSeconds[strings.TrimSpace(time)]
	if err != nil || count == 0 || seconds == 0 {
		return 0, d.Errorf(n, "rate is %q: write it as 200/s, 10/m or 1000/h, with a whole number from 1 on", s)
	}
	return float64(count) / seconds, nil
}

// readZone reads the name of a time zone. Local is none: nodes would disagree on it.
func readZone(d *configkey.Decoder, n configkey.Node, _ string) (string, error) {
	name, err := d.Text(n, "zone")
	if err != nil {
		return "", err
	}
	if _, err := time.LoadLocation(name); err != nil || name == "Local" || name == "" {
		return "", d.Errorf(n, "zone %q is no time zone: write a name such as Europe/Berlin, America/New_York or UTC", name)
	}
	return name, nil
}

// readTakeover reads how long the nodes of a shared tap wait for one that is gone.
func readTakeover(d *configkey.Decoder, n configkey.Node, _ string) (time.Duration, error) {
	if s, ok := configkey.Scalar(n); ok && s == "never" {
		return topology.TakeoverNever, nil
	}
	return d.Duration(n, "takeover", takeoverMax)
}

// readCodes reads further exit codes that ack; 0 always does.
func readCodes(d *configkey.Decoder, n configkey.Node, _ string) ([]int, error) {
	codes, err := configkey.DecodeList(d, n, "ok", "[0, 1]", func(v configkey.Node) (int, error) { return d.Int(v, "an exit code", 0, 255) })
	return configkey.SortedUnique(append(codes, 0)), err
}

// readTags reads the tags that a node must have.
func readTags(d *configkey.Decoder, n configkey.Node, _ string) ([]string, error) {
	if n = configkey.AsList(n); len(n.Content) > topology.TagsMax {
		return nil, d.Errorf(n, "needs has %d tags, it can have %d", len(n.Content), topology.TagsMax)
	}
	tags, err := configkey.DecodeList(d, n, "needs", "[gpu]", func(v configkey.Node) (string, error) { return validName(d, v, "a tag", "a tag: ") })
	return configkey.SortedUnique(tags), err
}
