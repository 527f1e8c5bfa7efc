// Package kafkaconfig declares the keys and traits of the kafka tap and sink.
// It needs no client library. Package kafka has the driver.
package kafkaconfig

import (
	"net"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"weir/internal/base/timeparse"
	"weir/internal/configkey"
	"weir/internal/connector"
	"weir/stream"
	"weir/topology"
)

// Driver is the part of the connector that needs the client library for Kafka.
type Driver interface {
	OpenTap(*TapSettings, connector.TapEnv) (stream.Tap, error)
	OpenSink(*SinkSettings, connector.SinkEnv) (stream.Sink, error)
}

// Slot holds the Driver.
var Slot = connector.DriverSlot[Driver]{Kind: "kafka"}

// KafkaTopic holds the settings that the tap and the sink share: the topic, its brokers, and how to connect to them.
type KafkaTopic struct {
	Brokers []string // HOST:PORT
	Topic   string
	TLS     *TLS  `json:",omitempty"`
	SASL    *SASL `json:",omitempty"`
}

// TLS holds the paths of the PEM files for a TLS connection.
type TLS struct {
	CA        string `json:",omitempty"` // "" means the system's certificate authorities
	Cert, Key string `json:",omitempty"` // the client certificate and its private key; "" means none
}

// SASL holds the credentials for SASL authentication.
type SASL struct {
	Mechanism      string           // plain, scram-sha-256 or scram-sha-512
	User, Password configkey.Secret // User is secret too, because some hosted brokers take a token as the user name.
}

// TapSettings is the configuration of a Kafka tap, as written in a pipeline file.
type TapSettings struct {
	KafkaTopic
	Group    string `json:",omitempty"` // the consumer group to which acked offsets are committed; "" means none
	Latest   bool   `json:",omitempty"` // `from: latest`: skip the records that exist at the first start
	UntilEnd bool   `json:",omitempty"` // `until: end`: stop at the current end of the topic
	Trim     bool   `json:",omitempty"` // `oversize: trim`: omit message keys and headers that exceed weir's limits
	// KeepsWindows is `windows: keep`: with UntilEnd, the windows that are open at the end wait for the next run.
	KeepsWindows bool `json:",omitempty"`

	Topics []string `json:",omitempty"` // topic names and patterns; used instead of Topic
	Since  int64    `json:",omitempty"` // `from: TIME`: the start time, in Unix milliseconds
}

// SinkSettings is the configuration of a Kafka sink, as written in a pipeline file.
type SinkSettings struct {
	KafkaTopic
	Key *topology.Key `json:",omitempty"` // which part of a line becomes the message key; nil means the record's own key
}

const (
	// maxBootstrapBrokers is how many brokers a pipeline file may list. The client discovers the others through them.
	maxBootstrapBrokers = 64
	// maxGroupNameBytes limits the name of a consumer group. A longer name is assumed to be a mistake.
	maxGroupNameBytes = 255
)

var saslMechanisms = []string{"plain", "scram-sha-256", "scram-sha-512"}

const exampleSettings = "{brokers: ['127.0.0.1:9092'], topic: orders}"

// configKeys declares the YAML keys that the tap and the sink share.
//
// In each entry, NewType pairs a JSON Schema with a parser. Bind then adds the field to fill, the effect of editing the
// key after the pipeline has run, and the documentation. The effect TuningOnly means that no result depends on the key,
// so the pipeline's stored progress stays valid.
func (t *KafkaTopic) configKeys() configkey.Set {
	return configkey.Set{
		"brokers": configkey.NewType(configkey.TextOrListSchema, readBrokers).Bind(&t.Brokers, configkey.TuningOnly, "The bootstrap brokers, as HOST:PORT."),
		"topic":   configkey.NewType(configkey.TextSchema, readTopic).Bind(&t.Topic, configkey.ChangesLocation, "The name of the topic, which must exist."),
		"tls": configkey.NewType(configkey.AnyOf(configkey.Bool.Schema, new(TLS).configKeys().Schema()),
			readTLS).Bind(&t.TLS, configkey.TuningOnly, "Connects with TLS."),
		"sasl": configkey.NewType(new(SASL).configKeys().Schema("mechanism", "user", "password"),
			readSASL).Bind(&t.SASL, configkey.TuningOnly, "Authenticates with SASL."),
	}
}

func (s *TapSettings) configKeys() configkey.Set {
	return s.KafkaTopic.configKeys().With(configkey.Set{
		"group": configkey.LimitedText(maxGroupNameBytes).Bind(&s.Group, configkey.TuningOnly,
			"The consumer group to which the tap commits its acked offsets."),
		"from": configkey.NewType(configkey.TextSchema, s.readFrom).Bind(&s.Since, configkey.ChangesStartPosition,
			"Where to start in a partition without a checkpoint or a committed offset: earliest (default), latest or a time."),
		"topic": configkey.NewType(configkey.TextOrListSchema, s.readTopics).Bind(&s.Topics, configkey.ChangesLocation,
			"A topic that exists, a pattern such as 'logs-*' or '^logs-[0-9]+$', or a list of these."),
		// EnumBool takes the word that sets the field to true, followed by all allowed words.
		"until": configkey.EnumBool("end", "end").Bind(&s.UntilEnd, configkey.TuningOnly,
			"Stops at the current end of the topic, instead of waiting for new records."),
		"windows": configkey.EnumBool("keep", "keep", "close").Bind(&s.KeepsWindows, configkey.ChangesResults,
			"With until, whether the open windows of an aggregate wait for the next run, or are emitted (default: keep, unless they go to upsert)."),
		"oversize": configkey.EnumBool("trim", "fail", "trim").Bind(&s.Trim, configkey.ChangesResults,
			"What to do with a record whose key or headers exceed weir's limits; trim omits them (default: fail)."),
	})
}

// TapKind registers the Kafka tap with weir: how to parse its settings, what it is capable of, and how to open it.
var TapKind = connector.Tap[*TapSettings]{
	Name: "kafka",
	Doc:  "Reads the records of a Kafka topic.",
	Type: configkey.Object[TapSettings]{Keys: (*TapSettings).configKeys, Needs: []string{"brokers", "topic"}, Example: exampleSettings}.Type(),
	Traits: func(s *TapSettings, _ connector.TapOptions) connector.TapTraits {
		names, patterns := s.NamesAndPatterns()
		return connector.TapTraits{
			// The tap is unbounded (Endless) without `until: end`. It resumes from checkpoints, and a reread record keeps its ID.
			// With a "group" it also commits its offsets to Kafka, and with `from: latest` it skips the existing records.
			Endless: !s.UntilEnd, Resumes: true, Rereadable: s.UntilEnd, StableIDs: true, Commits: s.Group != "", SkipsOld: s.Latest,
			Suspends: s.UntilEnd && s.KeepsWindows,
			// Remote says that all nodes see the same input. Origin says that the tap can add headers with the topic and offset
			// of each record. WholeFiles says that it can emit each message's value as a record of the kind "file", unsplit.
			Remote: true, Headers: true, Origin: true, WholeFiles: true,
			Brokers: s.Brokers, Topics: names, TopicPatterns: patterns,
		}
	},
	Open: connector.ViaDriver(&Slot, Driver.OpenTap),
}

// readTopics parses a list of topic names and patterns. A single name is stored in s.Topic instead of being returned.
func (s *TapSettings) readTopics(d *configkey.Decoder, n configkey.Node, key string) (entries []string, _ error) {
	for _, v := range configkey.AsList(n).Content {
		entry, err := d.ExpandedText(v, key) // reads a string, and substitutes its ${VARIABLES}
		if err != nil {
			return nil, err
		}
		if !isPattern(entry) {
			_, err = readTopic(d, v, key)
			// IsUnresolved reports that the text has a variable without a value, so that it cannot be validated yet.
		} else if _, regexpErr := regexp.Compile(patternToRegexp(entry)); regexpErr != nil && !d.IsUnresolved(entry) {
			err = d.Errorf(v, "topic: %s", configkey.Truncate(regexpErr.Error()))
		}
		if err != nil {
			return nil, err
		}
		entries = append(entries, entry)
	}
	if len(entries) == 0 || len(entries) > MaxTopics {
		return nil, d.Errorf(n, "topic has %d entries, but must have 1 to %d", len(entries), MaxTopics)
	}
	if len(entries) == 1 && !isPattern(entries[0]) {
		s.Topic = entries[0]
		return nil, nil
	}
	return entries, nil
}

// readFrom parses the key "from", and returns its time in Unix milliseconds. For the values "earliest" and "latest" it
// returns 0, and for "latest" it also sets s.Latest.
func (s *TapSettings) readFrom(d *configkey.Decoder, n configkey.Node, key string) (int64, error) {
	text, err := d.ExpandedText(n, key)
	s.Latest = text == "latest"
	if err != nil || s.Latest || text == "earliest" || d.IsUnresolved(text) {
		return 0, err
	}
	t, err := timeparse.Parse(text)
	if err != nil {
		return 0, d.Errorf(n, "from is %q: it must be earliest, latest or a time such as 2026-10-01T12:00:00Z", configkey.Truncate(text))
	}
	return max(t.UnixMilli(), 0), nil
}

func (s *SinkSettings) configKeys() configkey.Set {
	key := new(topology.Key)
	return s.KafkaTopic.configKeys().With(configkey.Set{
		"topic": configkey.NewType(configkey.TextSchema, parseSinkTopic).Bind(&s.Topic, configkey.ChangesLocation,
			"The name of the topic, which must exist. It may have placeholders."),
		// RecordKey parses which part of a line is the message key. s.Key stays nil unless the file has "key".
		"key": connector.RecordKey(key, configkey.ChangesResults).OnPresent(func() { s.Key = key }),
	})
}

// SinkKind registers the Kafka sink with weir: how to parse its settings, what it is capable of, and how to open it.
var SinkKind = connector.Sink[*SinkSettings]{
	Name: "kafka",
	Doc:  "Writes each line to a Kafka topic.",
	Type: configkey.Object[SinkSettings]{Keys: (*SinkSettings).configKeys, Needs: []string{"brokers", "topic"}, Example: exampleSettings}.Type(),
	// Of the options that sinks have in common, these two apply. They fill time placeholders in the topic name.
	Options: []string{"time", "zone"},
	Check: func(d *configkey.Decoder, n configkey.Node, s *SinkSettings, o *connector.SinkOptions) error {
		return o.CheckTime(d, n, s.Topic) // Rejects those options if the name has no time placeholder.
	},
	Traits: func(s *SinkSettings, _ connector.SinkOptions) connector.SinkTraits {
		return connector.SinkTraits{Stores: connector.StoresMessages, Brokers: s.Brokers, Topic: s.Topic}
	},
	Open: connector.ViaDriver(&Slot, Driver.OpenSink),
}

// readBrokers parses a string or a list of strings. A string may hold several comma-separated brokers, as environment
// variables often do. The port defaults to 9092.
func readBrokers(d *configkey.Decoder, n configkey.Node, _ string) (brokers []string, _ error) {
	for _, v := range configkey.AsList(n).Content {
		text, err := d.ExpandedText(v, "brokers")
		if err != nil {
			return nil, err
		}
		for broker := range strings.SplitSeq(text, ",") {
			if broker = strings.TrimSpace(broker); !strings.Contains(broker, ":") && broker != "" && !d.IsUnresolved(broker) {
				broker += ":9092"
			}
			host, port, err := net.SplitHostPort(broker)
			portNumber, portErr := strconv.ParseUint(port, 10, 16)
			if !d.IsUnresolved(broker) && (err != nil || portErr != nil || portNumber == 0 || host == "" || strings.ContainsAny(host, "/@ ")) {
				// The message does not quote the value, which may contain a password.
				return nil, d.Errorf(v, "a broker must be HOST:PORT, without a scheme or a user: tls and sasl are separate settings")
			}
			brokers = append(brokers, broker)
		}
	}
	if len(brokers) == 0 {
		return nil, d.Errorf(n, "brokers is empty")
	}
	if len(brokers) > maxBootstrapBrokers {
		return nil, d.Errorf(n, "brokers has %d entries; the limit is %d", len(brokers), maxBootstrapBrokers)
	}
	return brokers, nil
}

// readTopic parses a topic name, and checks it against Kafka's naming rules.
func readTopic(d *configkey.Decoder, n configkey.Node, _ string) (string, error) {
	s, err := d.ExpandedText(n, "topic")
	if legal, _ := regexp.MatchString(`^[a-zA-Z0-9._-]+$`, s); err == nil && !d.IsUnresolved(s) && (!legal || len(s) > 249 || s == "." || s == "..") {
		err = d.Errorf(n, "topic is %q: Kafka allows letters a-z and A-Z, digits, '.', '_' and '-', 249 at most", configkey.Truncate(s))
	}
	return s, err
}

func (t *TLS) configKeys() configkey.Set {
	return configkey.Set{
		"ca":   configkey.Path.Bind(&t.CA, configkey.TuningOnly, "A PEM file with the certificate authorities to trust (default: the system's)."),
		"cert": configkey.Path.Bind(&t.Cert, configkey.TuningOnly, "A PEM file with the client's certificate."),
		"key":  configkey.Path.Bind(&t.Key, configkey.TuningOnly, "A PEM file with the private key that belongs to cert."),
	}
}

// readTLS parses the key "tls", whose value is true, false or a mapping. It returns nil for false.
func readTLS(d *configkey.Decoder, n configkey.Node, _ string) (*TLS, error) {
	var t TLS
	if !configkey.IsMapping(n) {
		word, err := d.Enum(n, "tls", []string{"true", "false"})
		if word != "true" {
			return nil, err
		}
		return &t, nil
	}
	err := d.DecodeMapping(n, "tls", t.configKeys())
	if err == nil && (t.Cert == "") != (t.Key == "") {
		err = d.Errorf(n, "tls needs both cert and key for a client certificate")
	}
	return &t, err
}

func (s *SASL) configKeys() configkey.Set {
	return configkey.Set{
		"mechanism": configkey.NewType(configkey.TextSchema, readMechanism).Bind(&s.Mechanism, configkey.TuningOnly, configkey.JoinOr(saslMechanisms)+"."),
		"user":      configkey.SecretText.Bind(&s.User, configkey.TuningOnly, "The name of the user."),
		"password":  configkey.SecretText.Bind(&s.Password, configkey.TuningOnly, "The password, as in '${PASSWORD}'."),
	}
}

// readSASL parses the key "sasl", whose value is a mapping. If it is a string instead, the error does not quote it,
// because it may contain a password.
func readSASL(d *configkey.Decoder, n configkey.Node, key string) (s *SASL, err error) {
	s = new(SASL)
	if configkey.IsMapping(n) {
		err = d.DecodeMapping(n, key, s.configKeys())
	}
	if err == nil && (s.Mechanism == "" || s.User == "" || s.Password == "") {
		err = d.Errorf(n, "sasl needs mechanism, user and password, as in {mechanism: scram-sha-256, user: weir, password: '${PASSWORD}'}")
	}
	return s, err
}

func readMechanism(d *configkey.Decoder, n configkey.Node, key string) (string, error) {
	text, err := d.ExpandedText(n, key)
	mechanism := strings.ToLower(text)
	if err == nil && !d.IsUnresolved(text) && !slices.Contains(saslMechanisms, mechanism) {
		err = d.Errorf(n, "mechanism is %q: it must be %s", configkey.Truncate(text), configkey.JoinOr(saslMechanisms))
	}
	return mechanism, err
}
