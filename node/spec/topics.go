package spec

import (
	"slices"

	"weir/internal/base/series"
)

// topicLoops returns the taps upstream of a sink that may read its topic. With sure, it returns only those with a pattern that matches
// whatever the lines hold. A topic that a tap names may be meant as a loop, as for retries.
func (f *flow) topicLoops(sink string, sure bool) (taps []string) {
	s := f.Roles[sink].sink()
	if s.Topic == "" {
		return nil
	}
	topics := series.Series{Name: s.Topic}
	if sure || topics.Prefix() == "" { // A name that begins with a field could be nearly any.
		topics = topics.Typical()
	}
	for _, tap := range f.consumers {
		t := f.Roles[tap].tap()
		if !slices.ContainsFunc(t.Brokers, func(broker string) bool { return slices.Contains(s.Brokers, broker) }) {
			continue
		}
		named := !sure && slices.ContainsFunc(t.Topics, series.Matcher(topics.Name))
		if (named || slices.ContainsFunc(t.TopicPatterns, topics.Meets)) && f.index.Downstream(nil, tap)[sink] {
			taps = append(taps, tap)
		}
	}
	return taps
}
