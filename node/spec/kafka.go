package spec

// The tap and the sink of Kafka. Pure but for variables of the environment.

import (
	"maps"
	"net"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"weir/topology"
)

// KafkaTopic says where a topic is, and how to connect.
type KafkaTopic struct {
	Brokers []string // HOST:PORT
	Topic   string
	TLS     *KafkaTLS  `json:",omitempty"`
	SASL    *KafkaSASL `json:",omitempty"`
}

// KafkaTLS has the paths of PEM files.
type KafkaTLS struct {
	CA        string `json:",omitempty"` // "" = the system's authorities
	Cert, Key string `json:",omitempty"` // of the client; "" = none
}

// KafkaSASL is a login.
type KafkaSASL struct {
	Mechanism      string // plain, scram-sha-256 or scram-sha-512
	User, Password Secret // hosted brokers have a token as the user
}

// KafkaTap is a topic whose records are read.
type KafkaTap struct {
	KafkaTopic
	Group    string `json:",omitempty"` // gets the acked offsets; "" = none
	Latest   bool   `json:",omitempty"` // from: latest
	UntilEnd bool   `json:",omitempty"` // until: end
	Trim     bool   `json:",omitempty"` // oversize: trim
}

// KafkaSink is a topic that a sink writes.
type KafkaSink struct {
	KafkaTopic
	Key *topology.Key `json:",omitempty"` // nil: that of the record
}

const (
	// brokersMax is the most brokers that a file names. The client learns of the others from these.
	brokersMax = 64
	// groupBytesMax is the most of a group's name, in bytes: longer ones are mistakes.
	groupBytesMax = 255
)

var saslMechanisms = []string{"plain", "scram-sha-256", "scram-sha-512"}

func (t *KafkaTap) endless() bool { return t != nil && !t.UntilEnd }

// FeedsWhole reports whether a role of mode whole or an aggregate is downstream of a role. These ack their input before they have a result.
func (f *File) FeedsWhole(role string) bool {
	for name := range f.Pipeline.Index().Downstream(nil, role) {
		if f.Roles[name].Mode == topology.KindWhole {
			return true
		}
	}
	return false
}

func (d *decoder) kafkaTap(n yamlNode) (*KafkaTap, error) {
	var t KafkaTap
	return &t, d.kafka(n, &t.KafkaTopic, keys{
		"group": func(_, v yamlNode) (err error) {
			if t.Group, err = d.expanded(v, "group"); err == nil && len(t.Group) > groupBytesMax {
				err = d.fail(v, "group has %d bytes, it can have %d", len(t.Group), groupBytesMax)
			}
			return err
		},
		"from":     d.either(&t.Latest, "latest", "earliest", "latest"),
		"until":    d.either(&t.UntilEnd, "end", "end"),
		"oversize": d.either(&t.Trim, "trim", "fail", "trim"),
	})
}

func (d *decoder) kafkaSink(n yamlNode) (*KafkaSink, error) {
	var s KafkaSink
	return &s, d.kafka(n, &s.KafkaTopic, keys{
		"key": func(_, v yamlNode) error {
			key, err := d.key(v)
			s.Key = &key
			return err
		},
	})
}

// kafka reads the keys that tap and sink have in common, and those of own.
func (d *decoder) kafka(n yamlNode, t *KafkaTopic, own keys) error {
	maps.Copy(own, keys{
		"brokers": into(&t.Brokers, d.brokers),
		"topic":   into(&t.Topic, d.topic),
		"tls":     into(&t.TLS, d.kafkaTLS),
		"sasl":    into(&t.SASL, d.kafkaSASL),
	})
	err := d.mapping(n, "kafka", own)
	if err == nil && (len(t.Brokers) == 0 || t.Topic == "") {
		err = d.fail(n, "kafka needs brokers and topic, as in {brokers: ['127.0.0.1:9092'], topic: orders}")
	}
	return err
}

// brokers reads one text or a list of them. A text may have several brokers with commas between them, as variables often do.
func (d *decoder) brokers(n yamlNode) (all []string, _ error) {
	texts := []yamlNode{n}
	if isList(n) {
		texts = n.Content
	}
	for _, v := range texts {
		text, err := d.expanded(v, "brokers")
		if err != nil {
			return nil, err
		}
		for broker := range strings.SplitSeq(text, ",") {
			if broker = strings.TrimSpace(broker); !strings.Contains(broker, ":") && broker != "" && !d.open(broker) {
				broker += ":9092"
			}
			host, port, err := net.SplitHostPort(broker)
			p, bad := strconv.ParseUint(port, 10, 16)
			if !d.open(broker) && (err != nil || bad != nil || p == 0 || host == "" || strings.ContainsAny(host, "/@ ")) {
				return nil, d.fail(v, "a broker must be HOST:PORT, without a scheme or a user: tls and sasl are keys of their own") // it may have a password
			}
			all = append(all, broker)
		}
	}
	if len(all) > brokersMax {
		return nil, d.fail(n, "brokers has %d entries, it can have %d", len(all), brokersMax)
	}
	return all, nil
}

func (d *decoder) topic(n yamlNode) (string, error) {
	s, err := d.expanded(n, "topic")
	if legal, _ := regexp.MatchString(`^[a-zA-Z0-9._-]+$`, s); err == nil && !d.open(s) && (!legal || len(s) > 249 || s == "." || s == "..") {
		err = d.fail(n, "topic is %q: Kafka allows letters a-z and A-Z, digits, '.', '_' and '-', 249 at most", clip(s))
	}
	return s, err
}

// kafkaTLS reads true, false or a mapping.
func (d *decoder) kafkaTLS(n yamlNode) (*KafkaTLS, error) {
	var t KafkaTLS
	if !isMapping(n) {
		word, err := d.word(n, "tls", []string{"true", "false"})
		if word != "true" {
			return nil, err
		}
		return &t, nil
	}
	err := d.mapping(n, "tls", keys{"ca": withKey(&t.CA, d.path), "cert": withKey(&t.Cert, d.path), "key": withKey(&t.Key, d.path)})
	if err == nil && (t.Cert == "") != (t.Key == "") {
		err = d.fail(n, "tls needs both cert and key for a client certificate")
	}
	return &t, err
}

func (d *decoder) kafkaSASL(n yamlNode) (*KafkaSASL, error) {
	var s KafkaSASL
	secret := func(to *Secret) reader {
		return func(key, v yamlNode) error {
			text, err := d.expanded(v, key.Value)
			*to = Secret(text)
			return err
		}
	}
	needs := d.fail(n, "sasl needs mechanism, user and password, as in {mechanism: scram-sha-256, user: weir, password: '${PASSWORD}'}")
	if !isMapping(n) {
		return nil, needs
	}
	err := d.mapping(n, "sasl", keys{
		"mechanism": func(_, v yamlNode) error {
			text, err := d.expanded(v, "mechanism")
			if s.Mechanism = strings.ToLower(text); err == nil && !d.open(text) && !slices.Contains(saslMechanisms, s.Mechanism) {
				err = d.fail(v, "mechanism is %q: it can be %s", clip(text), list(saslMechanisms))
			}
			return err
		},
		"user":     secret(&s.User),
		"password": secret(&s.Password),
	})
	if err == nil && (s.Mechanism == "" || s.User == "" || s.Password == "") {
		err = needs
	}
	return &s, err
}

func kafkaTapSchema() schema {
	return kafkaSchema(properties{
		"group":    textValue.says("The consumer group that gets the acked offsets."),
		"from":     wordOf("earliest", "latest").says("Where a partition begins that has no position and no committed offset (default: earliest)."),
		"until":    wordOf("end").says("Reads what the topic has, and ends."),
		"oversize": wordOf("fail", "trim").says("What becomes of a key or headers above the limits of a record (default: fail)."),
	}).says("Reads the records of a Kafka topic.")
}

func kafkaSinkSchema() schema {
	key := edgeSchema()["properties"].(properties)["key"]
	return kafkaSchema(properties{"key": key}).says("Writes each line to a Kafka topic.")
}

func kafkaSchema(own properties) schema {
	maps.Copy(own, properties{
		"brokers": oneOrListOf(textValue).says("The brokers to ask first, as HOST:PORT."),
		"topic":   textValue.says("The name of the topic, which must exist."),
		"tls": anyOf(boolValue, objectOf(properties{
			"ca":   textValue.says("A PEM file with the authorities to trust (default: the system's)."),
			"cert": textValue.says("A PEM file with the client's certificate."),
			"key":  textValue.says("A PEM file with the key of that certificate."),
		})).says("Connects by TLS."),
		"sasl": objectOf(properties{
			"mechanism": textValue.says("plain, scram-sha-256 or scram-sha-512."),
			"user":      textValue.says("The name of the user."),
			"password":  textValue.says("The password, as in '${PASSWORD}'."),
		}, "mechanism", "user", "password").says("Logs in by SASL."),
	})
	return objectOf(own, "brokers", "topic")
}
