// Command judge decides whether the histories of `cargo xtask torture` are right.
//
// All checks are those of etcd's robustness tests: linearizability by Porcupine, the rules for
// watches, and reads of earlier revisions. This program only reads the file, and fails if a check
// was skipped or ran out of time. Its last line of output is the verdict.
package main

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/anishathalye/porcupine"
	"go.etcd.io/etcd/tests/v3/robustness/model"
	"go.etcd.io/etcd/tests/v3/robustness/report"
	"go.etcd.io/etcd/tests/v3/robustness/validate"
	"go.uber.org/zap"
)

// searchTime limits the search for one linearization.
const searchTime = 2 * time.Minute

// history has what the clients of one store saw, and the requests of its log.
type history struct {
	Operations []operation
	Watches    []model.WatchOperation
	Persisted  []model.EtcdRequest
}

// operation is a porcupine.Operation whose input and output have their types.
type operation struct {
	ClientID     int
	Input        model.EtcdRequest
	Output       model.MaybeEtcdResponse
	Call, Return int64
}

func main() {
	if len(os.Args) != 2 {
		fmt.Println("usage: judge HISTORY.json")
		os.Exit(2)
	}
	if err := judgeFile(os.Args[1]); err != nil {
		fmt.Println(err)
		os.Exit(1)
	}
	fmt.Println("passed")
}

func judgeFile(path string) error {
	text, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	var histories []history
	if err := json.Unmarshal(text, &histories); err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	if len(histories) == 0 {
		return fmt.Errorf("%s has no history", path)
	}
	for number, history := range histories {
		if err := judge(history, filepath.Join(filepath.Dir(path), "linearization.html")); err != nil {
			return fmt.Errorf("history %d: %w", number, err)
		}
	}
	return nil
}

// judge checks one history. If it is not linearizable, Porcupine draws it to the file page.
func judge(history history, page string) error {
	seen := report.ClientReport{Watch: history.Watches}
	for _, op := range history.Operations {
		seen.KeyValue = append(seen.KeyValue, porcupine.Operation{
			ClientId: op.ClientID, Input: op.Input, Output: op.Output, Call: op.Call, Return: op.Return,
		})
	}
	result := validate.ValidateAndReturnVisualize(
		zap.NewExample(), validate.Config{}, []report.ClientReport{seen}, history.Persisted, searchTime)
	if found := result.Linearization; found.Status == validate.Failure {
		if err := porcupine.VisualizePath(found.Model, found.Info, page); err != nil {
			fmt.Println(err)
		}
	}
	if err := result.Error(); err != nil {
		return err
	}
	// Without persisted requests etcd skips two checks, and does not call that an error.
	for _, check := range []validate.Result{result.Linearization.Result, result.Watch, result.Serializable} {
		if check.Status != validate.Success {
			return fmt.Errorf("a check was skipped: the log has %d requests", len(history.Persisted))
		}
	}
	return nil
}
