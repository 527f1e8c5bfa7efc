// Kfake runs franz-go's fake Kafka broker in a separate process, so that a test can kill and freeze it. It stores its
// data in the working directory. servertest.KafkaFake builds and starts it.
package main

import (
	"flag"
	"log"

	"github.com/twmb/franz-go/pkg/kfake"
)

func main() {
	port := flag.Int("port", 0, "the port on 127.0.0.1")
	password := flag.String("password", "", "require SASL: the password of the user weir, by PLAIN, SCRAM-SHA-256 or SCRAM-SHA-512")
	flag.Parse()
	options := []kfake.Opt{kfake.Ports(*port), kfake.DataDir("data")}
	if *password != "" {
		options = append(options, kfake.EnableSASL())
		for _, mechanism := range []string{"PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"} {
			options = append(options, kfake.Superuser(mechanism, "weir", *password))
		}
	}
	if _, err := kfake.NewCluster(options...); err != nil {
		log.Fatal(err)
	}
	select {}
}
