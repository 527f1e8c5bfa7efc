package coltype

import "testing"

func TestRounds(t *testing.T) {
	for _, c := range []struct {
		field          Field
		exact, rounded []string
	}{
		{Field{Kind: KindDouble},
			[]string{"0", "-0.0", "0.1", "NaN", "-Infinity", "1e+300", "-9007199254740992", "1152921504606846976"},
			[]string{"9007199254740993", "-9007199254740993", "1152921504606847000", "0.12345678901234567891"}},
		{Field{Kind: KindReal},
			[]string{"0.5", "0.10000000149011612", "NaN", "Infinity", "16777216"},
			[]string{"0.1", "16777217", "1e-300", "9007199254740993"}},
		{Field{Kind: KindTimestampTZ},
			[]string{"2026-01-02 03:04:05.123456+00", "infinity"}, []string{"1960-01-02 03:04:05.123456001+00"}},
		{Field{Kind: KindTime}, []string{"03:04:05.123456"}, []string{"03:04:05.1234567"}},
		{Field{Kind: KindText}, []string{"9007199254740993"}, nil},
	} {
		for want, texts := range map[bool][]string{false: c.exact, true: c.rounded} {
			for _, text := range texts {
				if got := c.field.Rounds([]byte(text)); got != want {
					t.Errorf("%s rounds %s: got %v, want %v", c.field.Kind, text, got, want)
				}
			}
		}
	}
}
