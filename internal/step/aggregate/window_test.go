package aggregate

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"weir/internal/tier"
)

func compileWindow(t testing.TB, by, into string, w Window) *Aggregate {
	t.Helper()
	a, err := Compile(Spec{By: parseFields(by), Into: parseFields(into), Window: &w})
	if err != nil {
		t.Fatal(err)
	}
	return a
}

func TestWindowsAgreeWithJQ(t *testing.T) {
	tier.Slow(t)
	const row = ` | {window_start: (.[0].from | todate), window_end: (.[-1].to | todate), g: .[0].g} + (` + allFunctionsInJQ + ")"
	for model, w := range map[string]Window{
		`map(.from = (.time / 20 | floor) * 20 | .to = .from + 20) | group_by([.from, .g])[]`: {Size: 20 * time.Second},
		`map(.from = ((.time / 10 | floor) - range(3)) * 10 | .to = .from + 30) | group_by([.from, .g])[]`: {
			Size: 30 * time.Second, Step: 10 * time.Second,
		},
		`map(.from = .time | .to = .time + 6) | sort_by(.g, .time)
		| reduce .[] as $line ([]; if .[-1][-1] | .g == $line.g and .to > $line.time then .[-1] += [$line] else . + [[$line]] end)
		| sort_by(.[0] | .from, .g)[]`: {Gap: 6 * time.Second},
	} {
		w.Time = ".time"
		for seed := range uint64(4) {
			a := compileWindow(t, "g=.g", allFunctions, w)
			lines, rows := checkModel(t, a, model+row, seed)
			if w.Gap+w.Step == 0 && aggregateViaEntries(t, a, lines) != rows {
				t.Errorf("seed %d: entries give other rows than partials", seed)
			}
		}
	}
}

// aggregateViaEntries computes the rows of fixed windows from entries in a sorted store, instead of from partials.
func aggregateViaEntries(t *testing.T, a *Aggregate, lines []string) string {
	must := func(err error) {
		if err != nil {
			t.Fatal(err)
		}
	}
	store, c := make(map[string][]byte), a.NewCombiner()
	for block := range slices.Chunk(lines, 7) {
		for _, line := range block {
			must(c.Add(t.Context(), []byte(line)))
		}
		must(c.FlushEntries(func(e Entry) (err error) {
			key := string(slices.Concat(appendPane(nil, e.Pane), e.Group, e.Item))
			if old, ok := store[key]; ok && !e.Fixed {
				store[key], err = a.NewMerger().Merge(old[:0], old, e.State)
			} else {
				store[key] = slices.Clone(e.State)
			}
			return err
		}))
	}
	var rows []byte
	row, keys := a.NewRowBuilder(), slices.Sorted(maps.Keys(store))
	for i, key := range keys {
		pane, rest := a.splitPaneKey([]byte(key))
		n := a.GroupKeyLen(rest)
		err := row.Add(rest[n:], store[key])
		if err == nil && (i+1 == len(keys) || !strings.HasPrefix(keys[i+1], key[:paneBytes+n])) {
			rows, err = row.Append(rows, rest[:n], pane)
		}
		must(err)
	}
	return string(rows)
}

func TestRowBuilderMergesPanes(t *testing.T) {
	a := compileWindow(t, "", "n=count;s=sum(.);none=max(null)", Window{Size: 3 * time.Second, Step: time.Second, Time: "."})
	c, row := a.NewCombiner(), a.NewRowBuilder()
	for lines, want := range map[string]string{"2": `"n":1,"s":2`, "1 2": `"n":2,"s":3`, "0.5 1 2": `"n":3,"s":3.5`} {
		var err error
		for line := range strings.FieldsSeq(lines) {
			err = errors.Join(err, c.Add(t.Context(), []byte(line)))
		}
		err = errors.Join(err, c.FlushEntries(func(e Entry) error { return row.Add(e.Item, e.State) }))
		if got, _ := row.Append(nil, nil, 0); err != nil || !strings.HasSuffix(string(got), `:03Z",`+want+`,"none":null}`+"\n") {
			t.Errorf("%s: got %s, %v", lines, got, err)
		}
	}
}

func TestWindowBounds(t *testing.T) {
	const berlin = "Europe/Berlin"
	for _, c := range []struct{ size, zone, time, start, end string }{
		{"100ms", "", `1.3`, "1970-01-01T00:00:01.3Z", "1970-01-01T00:00:01.4Z"},
		{"1s", "", `-0.0000001`, "1969-12-31T23:59:59Z", "1970-01-01T00:00:00Z"},
		{"1s", "", `1.7000000009999999999999e9`, "2023-11-14T22:13:20Z", "2023-11-14T22:13:21Z"},
		{"1m", "", `"9999-01-01T01:00:59.9999999+01:00"`, "9999-01-01T00:00:00Z", "9999-01-01T00:01:00Z"},
		{"24h", berlin, `"2026-03-29T21:59:59Z"`, "2026-03-29T00:00:00+01:00", "2026-03-30T00:00:00+02:00"},
		{"24h", berlin, `"2026-10-25 23:30"`, "2026-10-25T00:00:00+02:00", "2026-10-26T00:00:00+01:00"},
		{"24h", berlin, `"2040-12-31T23:30:00Z"`, "2041-01-01T00:00:00+01:00", "2041-01-02T00:00:00+01:00"},
		{"1h", berlin, `"2026-10-25T00:30:00Z"`, "2026-10-25T02:00:00+02:00", "2026-10-25T02:00:00+01:00"},
		{"2h", berlin, `"2026-10-25T01:30:00Z"`, "2026-10-25T02:00:00+02:00", "2026-10-25T04:00:00+01:00"},
		{"1h", "Asia/Kolkata", `"2028-02-29T00:00:00Z"`, "2028-02-29T05:00:00+05:30", "2028-02-29T06:00:00+05:30"},
		{"24h", "America/Sao_Paulo", `"2018-11-04T02:30:00Z"`, "2018-11-03T00:00:00-03:00", "2018-11-04T01:00:00-02:00"}, // midnight was skipped
		{"24h", "Pacific/Apia", `"2011-12-30T10:00:00Z"`, "2011-12-31T00:00:00+14:00", "2012-01-01T00:00:00+14:00"},      // the 30th was skipped
	} {
		size, _ := time.ParseDuration(c.size)
		got := aggregateLines(t, compileWindow(t, "", "n=count", Window{Size: size, Zone: c.zone, Time: "."}), c.time)
		if got != fmt.Sprintf(`{"window_start":%q,"window_end":%q,"n":1}`+"\n", c.start, c.end) {
			t.Errorf("%v: got %s", c, got)
		}
	}
}

func TestWeeksAndMonths(t *testing.T) {
	const week, berlin = 7 * 24 * time.Hour, "Europe/Berlin"
	for _, c := range []struct {
		window       Window
		time, bounds string
	}{
		{Window{Size: week}, "2026-03-08T23:59:59Z", "2026-03-05T00:00:00Z 2026-03-12T00:00:00Z"},
		{Window{Size: week, Weeks: true}, "2026-03-08T23:59:59Z", "2026-03-02T00:00:00Z 2026-03-09T00:00:00Z"},
		{Window{Size: week, Weeks: true}, "1969-12-28T00:00:00Z", "1969-12-22T00:00:00Z 1969-12-29T00:00:00Z"},
		{Window{Size: week, Weeks: true, Zone: berlin}, "2026-03-29T21:59:59Z", "2026-03-23T00:00:00+01:00 2026-03-30T00:00:00+02:00"},
		{Window{Size: week, Weeks: true, Zone: berlin}, "2026-03-29T22:00:00Z", "2026-03-30T00:00:00+02:00 2026-04-06T00:00:00+02:00"},
		{Window{Months: 1}, "2028-02-29T23:59:59Z", "2028-02-01T00:00:00Z 2028-03-01T00:00:00Z"},
		{Window{Months: 3}, "1969-12-31T00:00:00Z", "1969-10-01T00:00:00Z 1970-01-01T00:00:00Z"},
		{Window{Months: 12}, "2026-07-01T00:00:00Z", "2026-01-01T00:00:00Z 2027-01-01T00:00:00Z"},
		{Window{Months: 1, Zone: berlin}, "2026-09-30T22:00:00Z", "2026-10-01T00:00:00+02:00 2026-11-01T00:00:00+01:00"},
		{Window{Months: 1, Zone: "Australia/Sydney"}, "2026-06-30T13:30:00Z", "2026-06-01T00:00:00+10:00 2026-07-01T00:00:00+10:00"},
		{Window{Months: 2, StepMonths: 1}, "2026-01-15T00:00:00Z", "2025-12-01T00:00:00Z 2026-02-01T00:00:00Z 2026-01-01T00:00:00Z 2026-03-01T00:00:00Z"},
	} {
		c.window.Time = "."
		var want string
		for pair := range slices.Chunk(strings.Fields(c.bounds), 2) {
			want += fmt.Sprintf(`{"window_start":%q,"window_end":%q,"n":1}`+"\n", pair[0], pair[1])
		}
		if got := aggregateLines(t, compileWindow(t, "", "n=count", c.window), `"`+c.time+`"`); got != want {
			t.Errorf("%+v: got %s", c, got)
		}
	}
}

func TestLineWithoutValidTimeIsRejected(t *testing.T) {
	a := compileWindow(t, "", "n=count", Window{Gap: time.Minute, Time: ".[]"})
	for line, want := range map[string]string{
		`[null]`:                   "time: .[] got null, but needs a time such as",
		`["2026-02-29T00:00:00Z"]`: "but needs a time",
		`["1700000000"]`:           "or a number of seconds",
		`[true]`:                   "got the boolean true",
		`[1700000000000]`:          "divide milliseconds by 1000",
		`[-1e30]`:                  "not in the years 1 to 9999",
		`[]`:                       "got 0 values",
		`[1,2]`:                    "got 2 values",
	} {
		c := a.NewCombiner()
		if err := c.Add(t.Context(), []byte(line)); err == nil || !strings.Contains(err.Error(), want) || len(c.Flush(nil)) > 0 {
			t.Errorf("%s: got %v, want %s and no partial", line, err, want)
		}
	}
	if rows := aggregateLines(t, a); rows != "" {
		t.Errorf("no lines give %s", rows)
	}
}

func TestParseRFC3339FastAcrossAllYears(t *testing.T) {
	for want := minTime + microsPerDay; want < maxTimeExclusive-microsPerDay; want += 97*microsPerDay + 3_723_000_457 {
		text := time.UnixMicro(want).In(time.FixedZone("", int(want%25)*1800)).Format(`"` + time.RFC3339Nano + `"`)
		if got, ok := parseRFC3339Fast([]byte(text)); (!ok || got != want) && !strings.Contains(text, "02-29") {
			t.Fatalf("%s: got %d, want %d", text, got, want)
		}
	}
}

func FuzzUsualTime(f *testing.F) {
	f.Add("2026-10-01T12:00:00Z")
	f.Add("1900-03-01T23:59:59.1234567-05:30")
	f.Fuzz(func(t *testing.T, text string) {
		want, err := time.Parse(time.RFC3339, text)
		if got, ok := parseRFC3339Fast([]byte(`"` + text + `"`)); ok && (err != nil || got != want.UnixMicro()) {
			t.Fatalf("got %d, want %d, %v", got, want.UnixMicro(), err)
		}
	})
}
