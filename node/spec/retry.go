package spec

// What becomes of a record that fails. Pure.

import (
	"slices"
	"strings"
	"time"
)

// backoffMax is the longest pause between two attempts: a day, as for one attempt.
const backoffMax = deadlineMax

// Backoff is the first pause between two attempts of a record, and the longest. The zero value is the node's default.
type Backoff struct {
	Min, Max time.Duration
}

// backoff reads two times, as 1s..10m, or one for all pauses.
func (d *decoder) backoff(n yamlNode) (Backoff, error) {
	s, ok := scalar(n)
	if !ok {
		return Backoff{}, d.fail(n, "backoff must be the first pause and the longest, as 1s..10m, not %s", shape(n))
	}
	first, longest, both := strings.Cut(s, "..")
	if !both {
		longest = first
	}
	least, errMin := time.ParseDuration(strings.TrimSpace(first))
	most, errMax := time.ParseDuration(strings.TrimSpace(longest))
	switch {
	case errMin != nil || errMax != nil || strings.HasPrefix(longest, "."):
		return Backoff{}, d.fail(n, "backoff is %q: write the first pause and the longest, as 1s..10m, or one for all, as 5s", clip(s))
	case least > most:
		return Backoff{}, d.fail(n, "backoff is %s: the first pause is longer than the longest", clip(s))
	case least < time.Millisecond || most > backoffMax:
		return Backoff{}, d.fail(n, "backoff is %s, a pause can be 1ms to %gh", clip(s), backoffMax.Hours())
	}
	return Backoff{least, most}, nil
}

// method reads the method of an endpoint, in either case.
func (d *decoder) method(n yamlNode) (string, error) {
	methods := []string{"GET", "HEAD", "POST", "PUT", "PATCH", "DELETE"}
	if s, _ := scalar(n); slices.Contains(methods, strings.ToUpper(s)) {
		return strings.ToUpper(s), nil
	}
	return d.word(n, "method", methods)
}

// statuses reads the list of key, dead or retry; others is what the other list has.
func (d *decoder) statuses(n yamlNode, key string, others []int) ([]int, error) {
	all, err := items(d, n, key, "[404, 409]", func(v yamlNode) (int, error) {
		status, err := d.number(v, "a status of "+key, 300, 599)
		if err == nil && slices.Contains(others, status) {
			err = d.fail(v, "%d is in dead and in retry: it can mean only one of them", status)
		}
		return status, err
	})
	return distinct(all), err
}
