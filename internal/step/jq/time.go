package jq

// These builtins read more forms of times than gojq does, and never use the machine's zone. They leave what they cannot read to gojq,
// which knows some rare directives, and words the errors.

import (
	"errors"
	"strings"
	"time"

	"weir/internal/base/stamp"
)

func fromDate(_ *Machine, v any, _ []any) any {
	text, _ := v.(string)
	t, err := stamp.Read(text)
	if errors.Is(err, stamp.ErrForm) {
		return nil
	} else if err != nil {
		return err
	}
	return []any{float64(t.Unix()) + float64(t.Nanosecond())/1e9}
}

func strptime(_ *Machine, v any, args []any) any {
	text, _ := v.(string)
	format, _ := args[0].(string)
	t, rest, err := stamp.Cut(text, format, time.UTC, time.Now())
	if text == "" || format == "" || errors.Is(err, stamp.ErrForm) || strings.TrimSpace(rest) != "" {
		return nil
	} else if err != nil {
		return err
	}
	t = t.UTC()
	seconds := float64(t.Second()) + float64(t.Nanosecond())/1e9
	return []any{[]any{t.Year(), int(t.Month()) - 1, t.Day(), t.Hour(), t.Minute(), seconds, int(t.Weekday()), t.YearDay() - 1}}
}
