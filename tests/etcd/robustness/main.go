// Sends the traffic of etcd's robustness tests to a cluster under faults, and lets etcd's checker judge the result.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"math/rand"
	"sync"
	"time"

	"go.uber.org/zap"
	"golang.org/x/time/rate"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/tests/v3/robustness/client"
	"go.etcd.io/etcd/tests/v3/robustness/identity"
	"go.etcd.io/etcd/tests/v3/robustness/model"
	"go.etcd.io/etcd/tests/v3/robustness/report"
	"go.etcd.io/etcd/tests/v3/robustness/traffic"
	"go.etcd.io/etcd/tests/v3/robustness/validate"
)

// A fraction of what two busy cores reach. With less, the checker's verdict would say little.
const (
	minOperations = 300
	minWrites     = 50
	minEvents     = 300
)

var (
	program   = flag.String("program", "", "the program bellwether")
	directory = flag.String("dir", "", "an empty directory for the cluster and its log")
	kind      = flag.String("traffic", "leases", "leases or kubernetes")
	seed      = flag.Int64("seed", 1, "chooses the order, victims and durations of the faults")
	plant     = flag.Bool("plant", false, "add a stale read, which the checker must reject")
	patience  = flag.Duration("patience", 2*time.Minute, "the time for the checker's search")

	traffics = map[string]traffic.Traffic{"leases": traffic.EtcdPutDeleteLease, "kubernetes": traffic.Kubernetes}
	logger   = zap.NewExample(zap.IncreaseLevel(zap.ErrorLevel))
)

func main() {
	log.SetFlags(0)
	flag.Parse()
	if traffics[*kind] == nil {
		log.Fatal("-traffic must be leases or kubernetes")
	}
	if err := run(); err != nil {
		log.Fatal(err)
	}
}

func run() error {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	c, err := startCluster(ctx)
	if err != nil {
		return err
	}
	defer c.stop()

	clients := client.NewSet(identity.NewIDProvider(), time.Now())
	defer clients.Close()
	var planted report.ClientReport
	reports, err := record(ctx, c, clients, func() error {
		if *plant {
			if planted, err = readStale(ctx, c, clients); err != nil {
				return err
			}
		}
		return c.sufferAll(ctx, rand.New(rand.NewSource(*seed)))
	})
	if err != nil {
		return err
	}
	history, err := rebuild(reports)
	if err != nil {
		return err
	}

	// A check that was skipped has no error, so only success counts.
	began := time.Now()
	result := judge(reports, history)
	log.Printf("linearization: %v; watches: %v; reads of old revisions: %v; in %.1f s",
		result.Linearization.Result, result.Watch, result.Serializable, time.Since(began).Seconds())
	for _, part := range []validate.Result{result.Linearization.Result, result.Watch, result.Serializable} {
		if part.Status != validate.Success {
			return errors.Join(errors.New("the checker did not accept the history"), result.Error())
		}
	}
	if *plant {
		verdict := judge(append(reports, planted), history).Linearization.Result
		log.Printf("linearization of the same history with the stale read: %v", verdict)
		if verdict.Status != validate.Failure {
			return errors.New("the checker did not reject the stale read")
		}
	}
	return checkAmount(reports)
}

// record runs etcd's traffic until `faults` returns, and watches every member from the first revision to the last.
func record(ctx context.Context, c *cluster, clients *client.ClientSet, faults func() error) ([]report.ClientReport, error) {
	endpoints, load, profile := c.endpoints(), traffics[*kind], traffic.KeyValueMedium
	if err := traffic.CheckEmptyDatabaseAtStart(ctx, logger, endpoints, clients); err != nil {
		return nil, err
	}
	lastRevision, watched := make(chan int64, 1), make(chan error, 1)
	go func() {
		watched <- client.CollectClusterWatchEvents(ctx, client.CollectClusterWatchEventsParam{
			Lg: logger, Endpoints: endpoints, MaxRevisionChan: lastRevision, ClientSet: clients,
		})
	}()

	var running sync.WaitGroup
	finish := make(chan struct{})
	limiter := rate.NewLimiter(rate.Limit(profile.MaximalQPS), int(profile.MaximalQPS))
	keys, storage := traffic.NewKeyStore(10, "key"), traffic.NewKubernetesStorage()
	err := errors.Join(
		traffic.SimulateKeyValueTraffic(ctx, &running, &profile, endpoints, clients, load, traffic.RunTrafficLoopParam{
			QPSLimiter: limiter, KeyStore: keys, Storage: storage, Finish: finish,
			IDs: clients.IdentityProvider(), LeaseIDStorage: identity.NewLeaseIDStorage(),
			NonUniqueRequestConcurrencyLimiter: traffic.NewConcurrencyLimiter(profile.MaxNonUniqueRequestConcurrency),
		}),
		traffic.SimulateWatchTraffic(ctx, &running, &traffic.WatchDefault, endpoints, clients, load, traffic.RunWatchLoopParam{
			QPSLimiter: limiter, KeyStore: keys, Storage: storage, Finish: finish,
			Config: traffic.WatchDefault, Logger: logger,
		}),
		traffic.SimulateCompactionTraffic(ctx, &running, &traffic.CompactionDefault, endpoints, clients, load,
			traffic.RunCompactLoopParam{Period: traffic.CompactionDefault.Period, Finish: finish}),
		faults(),
	)
	close(finish)
	if err != nil {
		return nil, err
	}
	running.Wait()

	// The checker needs a last write that succeeds.
	last, err := clients.NewClient(endpoints)
	if err != nil {
		return nil, err
	}
	response, err := last.Put(ctx, "tombstone", "true")
	if err != nil {
		return nil, fmt.Errorf("the last write: %w", err)
	}
	lastRevision <- response.Header.Revision
	select {
	case err = <-watched:
	case <-ctx.Done():
		err = errors.New("a member's watch did not reach the last revision")
	}
	return clients.Reports(), err
}

// readStale cuts a member off until it has missed a write, and then records its serializable read as a linearizable one.
func readStale(ctx context.Context, c *cluster, clients *client.ClientSet) (planted report.ClientReport, err error) {
	const start, end = "/", "z"
	victim, ids := c.members[0], clients.IdentityProvider()
	writer, err := clients.NewClient([]string{c.members[1].url})
	if err != nil {
		return planted, err
	}
	if err := cutOff(ctx, c, victim); err != nil {
		return planted, err
	}
	for attempt := 0; ctx.Err() == nil; attempt++ {
		if _, err := writer.Put(ctx, "missed", fmt.Sprint(attempt)); err == nil {
			break
		}
	}

	called := time.Since(clients.BaseTime())
	response, err := victim.Get(ctx, start, clientv3.WithRange(end), clientv3.WithSerializable())
	reads := model.NewAppendableHistory(ids)
	reads.AppendRange(start, end, 0, 0, false, called, time.Since(clients.BaseTime()), response, err)
	planted = report.ClientReport{ClientID: ids.NewClientID(), KeyValue: reads.Operations()}
	return planted, errors.Join(err, reconnect(ctx, c, victim), victim.await(ctx))
}

func judge(reports []report.ClientReport, history []model.EtcdRequest) validate.RobustnessResult {
	config := validate.Config{ExpectRevisionUnique: traffics[*kind].ExpectUniqueRevision()}
	return validate.ValidateAndReturnVisualize(logger, config, withoutLostWrites(reports, history), history, *patience)
}

func checkAmount(reports []report.ClientReport) error {
	total := traffic.CalculateStats(reports, 0, 1<<62)
	writes, events := int(report.OperationsMaxRevision(reports)-1), 0
	for _, r := range reports {
		events += r.WatchEventCount()
	}
	log.Printf("checked %d successful operations, %d revisions and %d watch events; %d operations failed",
		total.Successes, writes, events, total.Failures)
	if total.Successes < minOperations || writes < minWrites || events < minEvents {
		return errors.New("too few operations for a reliable verdict")
	}
	return nil
}
