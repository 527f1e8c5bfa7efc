package spec

// KafkaTap has the settings of the key kafka.
type KafkaTap struct{}

func (d *decoder) kafkaTap(n yamlNode) (*KafkaTap, error) { return nil, d.notYet(n, "kafka") }

func kafkaTapSchema() schema { return textValue }

func (t *KafkaTap) endless() bool { return t != nil }

// KafkaSink has the settings of the key kafka.
type KafkaSink struct{}

func (d *decoder) kafkaSink(n yamlNode) (*KafkaSink, error) { return nil, d.notYet(n, "kafka") }

func kafkaSinkSchema() schema { return textValue }
