package main

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/anishathalye/porcupine"

	"go.etcd.io/etcd/tests/v3/robustness/model"
	"go.etcd.io/etcd/tests/v3/robustness/report"
)

type write struct {
	request  model.EtcdRequest
	response model.MaybeEtcdResponse
	called   int64
}

// change is what watches reported about one revision, and when they first did.
type change struct {
	events []model.Event
	seen   int64
}

// rebuild returns the writes in the order in which the cluster applied them. etcd's tests read that from etcd's log.
//
// Responses name the revision of most writes, and watches place those whose response was lost. The result consists
// of the clients' own requests, so the events that the checker expects come from its model, not from our watches.
func rebuild(reports []report.ClientReport) ([]model.EtcdRequest, error) {
	var requests, history, compactions []model.EtcdRequest
	var writes []write
	for _, r := range reports {
		for _, op := range r.KeyValue {
			w := write{op.Input.(model.EtcdRequest), op.Output.(model.MaybeEtcdResponse), op.Call}
			requests = append(requests, w.request)
			switch w.request.Type {
			case model.LeaseGrant:
				if w.response.Error == "" {
					history = append(history, w.request)
				}
			case model.Txn, model.LeaseRevoke:
				writes = append(writes, w)
			case model.Compact:
				// No watch shows whether it took effect. At the end of the history, the checker allows both.
				if w.response.Error != "" {
					compactions = append(compactions, w.request)
				}
			}
		}
	}
	slices.SortStableFunc(writes, func(a, b write) int { return cmp.Compare(a.doubt(), b.doubt()) })

	state, err := model.NewReplay(requests).StateForRevision(1)
	if err != nil {
		return nil, err
	}
	for _, grant := range history {
		state, _ = state.Step(grant)
	}
	changes := watchedChanges(reports)
	for last := report.OperationsMaxRevision(reports); state.Revision < last; {
		next := changes[state.Revision+1]
		i := slices.IndexFunc(writes, func(w write) bool { return w.follows(state, next) })
		if i < 0 {
			return nil, fmt.Errorf("no request explains revision %d with the events %+v", state.Revision+1, next.events)
		}
		state, _ = state.Step(writes[i].request)
		history = append(history, writes[i].request)
		writes = slices.Delete(writes, i, i+1)
	}
	return append(history, compactions...), nil
}

// withoutLostWrites removes the failed writes that are not in the history. Each could take effect at any later time,
// and after many faults the search through them does not end. This hides no violation, because an order that explains
// the remaining operations also explains all of them: the removed ones never took effect.
func withoutLostWrites(reports []report.ClientReport, history []model.EtcdRequest) []report.ClientReport {
	// A request consists of pointers, so it equals only itself.
	applied := map[model.EtcdRequest]bool{}
	for _, request := range history {
		applied[request] = true
	}
	reports = slices.Clone(reports)
	for i, r := range reports {
		reports[i].KeyValue = slices.DeleteFunc(slices.Clone(r.KeyValue), func(op porcupine.Operation) bool {
			return op.Output.(model.MaybeEtcdResponse).Error != "" && !applied[op.Input.(model.EtcdRequest)]
		})
	}
	return reports
}

// doubt ranks writes that could explain the same deletion. A revoke's response does not say whether it deleted a key.
func (w write) doubt() (rank int) {
	if w.request.Type == model.LeaseRevoke {
		rank += 2
	}
	if w.response.Error != "" {
		rank++
	}
	return rank
}

// follows says whether this write can have made the revision after `state`.
func (w write) follows(state model.EtcdState, watched change) bool {
	answered := w.response.Error == ""
	if answered && w.response.Revision != state.Revision+1 || !answered && w.called > watched.seen {
		return false
	}
	next, response := state.Step(w.request)
	if next.Revision == state.Revision {
		return false
	}
	if answered {
		return model.Match(w.response, response)
	}

	changed := 0
	for i, key := range next.Keys {
		value := next.KeyValues[i]
		if value == state.KeyValues[i] {
			continue
		}
		changed++
		if !slices.ContainsFunc(watched.events, func(e model.Event) bool {
			return e.Key == key && (value == nil && e.Type == model.DeleteOperation || value != nil && e.Value == value.Value)
		}) {
			return false
		}
	}
	return changed == len(watched.events)
}

func watchedChanges(reports []report.ClientReport) map[int64]change {
	changes := map[int64]change{}
	for _, r := range reports {
		for _, watch := range r.Watch {
			for _, response := range watch.Responses {
				for _, event := range response.Events {
					c, known := changes[event.Revision]
					if !known || response.Time.Nanoseconds() < c.seen {
						c.seen = response.Time.Nanoseconds()
					}
					if !slices.Contains(c.events, event.Event) {
						c.events = append(c.events, event.Event)
					}
					changes[event.Revision] = c
				}
			}
		}
	}
	return changes
}
