// Reads a JSON object that maps keys to their histories, and prints Porcupine's verdict for each key.
package main

import (
	"encoding/json"
	"log"
	"math"
	"os"
	"time"

	"github.com/anishathalye/porcupine"
)

const timeoutPerKey = 20 * time.Second

type operation struct {
	Command string `json:"command"`
	Token   int64  `json:"token"`
	StartNs int64  `json:"start_ns"`
	EndNs   int64  `json:"end_ns"`
	// Nil if the outcome is unknown.
	Result *int64 `json:"result"`
}

// A key's value is a count, or the token of a lock's holder. A missing key has the value 0.
func apply(value int64, op operation) (next, result int64) {
	switch op.Command {
	case "INCR":
		return value + 1, value + 1
	case "SETNX":
		if value == 0 {
			return op.Token, 1
		}
		return value, 0
	case "GETDEL":
		return 0, value
	}
	panic("unknown command " + op.Command)
}

var model = porcupine.Model{
	Init: func() any { return int64(0) },
	Step: func(state, input, _ any) (bool, any) {
		op := input.(operation)
		next, result := apply(state.(int64), op)
		return op.Result == nil || *op.Result == result, next
	},
}

func check(history []operation) porcupine.CheckResult {
	var operations []porcupine.Operation
	for _, op := range history {
		end := op.EndNs
		if op.Result == nil {
			// It can take effect at any later time. After all other operations, that equals never.
			end = math.MaxInt64
		}
		operations = append(operations, porcupine.Operation{Input: op, Call: op.StartNs, Return: end})
	}
	return porcupine.CheckOperationsTimeout(model, operations, timeoutPerKey)
}

func main() {
	var histories map[string][]operation
	if err := json.NewDecoder(os.Stdin).Decode(&histories); err != nil {
		log.Fatal(err)
	}
	verdicts := map[string]porcupine.CheckResult{}
	for key, history := range histories {
		verdicts[key] = check(history)
	}
	if err := json.NewEncoder(os.Stdout).Encode(verdicts); err != nil {
		log.Fatal(err)
	}
}
