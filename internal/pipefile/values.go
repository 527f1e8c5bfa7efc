package pipefile

// This file reads the values of the keys of a role that have a form of their own. It is pure.

import (
	"strconv"
	"strings"
	"time"
	_ "time/tzdata" // A machine may have no zone files.

	"weir/internal/base/keys"
	"weir/topology"
)

// backoffMax is the longest pause between two attempts: a day, as for one attempt.
const backoffMax = deadlineMax

// Backoff is the first pause between two attempts of a record, and the longest. The zero value is the node's default.
type Backoff struct {
	Min, Max time.Duration
}

// readBackoff reads two times, as 1s..10m, or one for all pauses.
func readBackoff(d *keys.Decoder, n keys.Node, _ string) (Backoff, error) {
	s, ok := keys.Scalar(n)
	if !ok {
		return Backoff{}, d.Fail(n, "backoff must be the first pause and the longest, as 1s..10m, not %s", keys.Shape(n))
	}
	first, longest, both := strings.Cut(s, "..")
	if !both {
		longest = first
	}
	least, errMin := time.ParseDuration(strings.TrimSpace(first))
	most, errMax := time.ParseDuration(strings.TrimSpace(longest))
	switch {
	case errMin != nil || errMax != nil || strings.HasPrefix(longest, "."):
		return Backoff{}, d.Fail(n, "backoff is %q: write the first pause and the longest, as 1s..10m, or one for all, as 5s", keys.Clip(s))
	case least > most:
		return Backoff{}, d.Fail(n, "backoff is %s: the first pause is longer than the longest", keys.Clip(s))
	case least < time.Millisecond || most > backoffMax:
		return Backoff{}, d.Fail(n, "backoff is %s, a pause can be 1ms to %gh", keys.Clip(s), backoffMax.Hours())
	}
	return Backoff{least, most}, nil
}

// rateSeconds is how long the time of a rate is.
var rateSeconds = map[string]float64{"s": 1, "m": 60, "h": 3600}

// readRate reads a rate, as 200/s, 10/m or 1000/h, and returns it a second.
func readRate(d *keys.Decoder, n keys.Node, _ string) (float64, error) {
	s, ok := keys.Scalar(n)
	if !ok {
		return 0, d.Fail(n, "rate must be a number in a time, as 200/s, 10/m or 1000/h, not %s", keys.Shape(n))
	}
	number, time, _ := strings.Cut(s, "/")
	count, err := strconv.ParseUint(strings.TrimSpace(number), 10, 32)
	seconds := rateSeconds[strings.TrimSpace(time)]
	if err != nil || count == 0 || seconds == 0 {
		return 0, d.Fail(n, "rate is %q: write it as 200/s, 10/m or 1000/h, with a whole number from 1 on", s)
	}
	return float64(count) / seconds, nil
}

// readZone reads the name of a time zone. Local is none: nodes would disagree on it.
func readZone(d *keys.Decoder, n keys.Node, _ string) (string, error) {
	name, err := d.Text(n, "zone")
	if err != nil {
		return "", err
	}
	if _, err := time.LoadLocation(name); err != nil || name == "Local" || name == "" {
		return "", d.Fail(n, "zone %q is no time zone: write a name such as Europe/Berlin, America/New_York or UTC", name)
	}
	return name, nil
}

// readTakeover reads how long the nodes of a shared tap wait for one that is gone.
func readTakeover(d *keys.Decoder, n keys.Node, _ string) (time.Duration, error) {
	if s, ok := keys.Scalar(n); ok && s == "never" {
		return topology.TakeoverNever, nil
	}
	return d.Duration(n, "takeover", takeoverMax)
}

// readCodes reads further exit codes that ack; 0 always does.
func readCodes(d *keys.Decoder, n keys.Node, _ string) ([]int, error) {
	codes, err := keys.Items(d, n, "ok", "[0, 1]", func(v keys.Node) (int, error) { return d.Number(v, "an exit code", 0, 255) })
	return keys.Distinct(append(codes, 0)), err
}

// readTags reads the tags that a node must have.
func readTags(d *keys.Decoder, n keys.Node, _ string) ([]string, error) {
	if n = keys.AsList(n); len(n.Content) > topology.TagsMax {
		return nil, d.Fail(n, "needs has %d tags, it can have %d", len(n.Content), topology.TagsMax)
	}
	tags, err := keys.Items(d, n, "needs", "[gpu]", func(v keys.Node) (string, error) { return validName(d, v, "a tag", "a tag: ") })
	return keys.Distinct(tags), err
}
