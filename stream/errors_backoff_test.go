package stream

import (
	"testing"
	"time"
)

func TestBackoffBounds(t *testing.T) {
	for _, b := range []Backoff{{}, {time.Second, 10 * time.Minute}, {time.Second, time.Second}, {time.Millisecond, 1<<63 - 1}, Backoff{}.OrDefault()} {
		before := b.Min
		for attempt := 1; attempt <= 100; attempt++ {
			least, most := b.delayRange(attempt)
			if pause := b.Pause(attempt); least < before || most > b.Max || pause < least || pause > most || b.Min < b.Max && least == most {
				t.Fatalf("%v after attempt %d: %v of %v to %v", b, attempt, pause, least, most)
			}
			before = least
		}
	}
	first, _ := Backoff{}.OrDefault().delayRange(1)
	second, _ := Backoff{}.OrDefault().delayRange(AttemptsDefault - 1)
	if first+second < 4*time.Second {
		t.Errorf("the attempts of a record may be over in %v", first+second)
	}
}
