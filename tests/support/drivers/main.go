// The drivers of franz-go, kafka-go and Sarama in one program, because they build faster together. Arguments: CLIENT BOOTSTRAP.
// `__init__.py` has the commands.
package main

import (
	"bufio"
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"
)

const (
	fetchWait = 200 * time.Millisecond
	heartbeat = 300 * time.Millisecond
	pause     = 100 * time.Millisecond
	attempts  = 600 // the defaults give up within a second, and a new leader can need longer
)

// The arguments of a command.
type given map[string]string

// The commands of a producer or a consumer.
type commands map[string]func(given) error

func (with given) number(name string) int {
	number, _ := strconv.Atoi(with[name])
	return number
}

func (with given) duration(name string) time.Duration {
	return time.Duration(with.number(name)) * time.Millisecond
}

// The library's own value for the isolation level.
func isolation[Level any](with given, committed, uncommitted Level) Level {
	if with["isolation"] == "read_committed" {
		return committed
	}
	return uncommitted
}

func (with given) value() []byte {
	noise := make([]byte, with.number("size")/2)
	rand.Read(noise)
	return hex.AppendEncode(nil, noise)
}

func (with given) offsets() map[int32]int64 {
	offsets := map[int32]int64{}
	for pair := range strings.SplitSeq(with["offsets"], ",") {
		var partition int32
		var offset int64
		fmt.Sscanf(pair, "%d:%d", &partition, &offset)
		offsets[partition] = offset
	}
	return offsets
}

func say(words ...any) {
	fmt.Println(strings.Join(strings.Fields(fmt.Sprintln(words...)), " "))
}

func (with given) deliver(partition int32, offset int64, key []byte) {
	say("record", with["id"], partition, offset, hex.EncodeToString(key))
}

func (with given) complain(err error) {
	say("problem", with["id"], err)
	time.Sleep(pause)
}

func main() {
	kinds := map[string]map[string]func([]string, given) (commands, error){
		"franz-go": {"producer": franzProducer, "consumer": franzConsumer},
		"kafka-go": {"producer": kafkaGoProducer, "consumer": kafkaGoConsumer},
		"sarama":   {"producer": saramaProducer, "consumer": saramaConsumer},
	}[os.Args[1]]
	clients := map[string]commands{}
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		words, with := strings.Fields(input.Text()), given{}
		for _, word := range words[1:] {
			name, value, _ := strings.Cut(word, "=")
			with[name] = value
		}
		var err error
		if open, found := kinds[words[0]]; found {
			clients[with["id"]], err = open(strings.Split(os.Args[2], ","), with)
		} else {
			err = clients[with["id"]][words[0]](with)
		}
		if err != nil {
			say("error", err)
		} else {
			say("ok")
		}
	}
}
