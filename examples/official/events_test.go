package main

import (
	"context"
	"errors"
	"reflect"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-go/nomad/nomadtest"
	"github.com/nomad-go/nomad/watch"
)

func TestEventsDecodeIntoOfficialTypes(t *testing.T) {
	objects := map[string]any{
		"Job":           api.NewServiceJob("web", "web", "global", 50),
		"Allocation":    &api.Allocation{ID: "a", JobID: "web", CreateTime: 1800000000000000001},
		"Evaluation":    &api.Evaluation{ID: "e", Wait: time.Second},
		"Deployment":    &api.Deployment{ID: "d", Status: "running"},
		"Node":          &api.Node{ID: "n", Attributes: map[string]string{"os.name": "linux"}},
		"Service":       &api.ServiceRegistration{ID: "s", Port: 80},
		"CSIVolume":     &api.CSIVolume{ID: "v"},
		"ACLAuthMethod": &api.ACLAuthMethod{Name: "m", MaxTokenTTL: time.Hour},
		"Variable":      &api.VariableMetadata{Path: "a/b"},
	}
	cluster := nomadtest.New(t)
	for topic, object := range objects {
		cluster.Publish(nomadtest.Event{Topic: topic, Object: object})
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for event, err := range watch.Events(ctx, cluster.Client("server-1"), watch.EventOptions{}) {
		if err != nil {
			t.Fatal(err)
		}
		if event.Kind != watch.Change {
			continue
		}
		want := objects[event.Topic]
		got := reflect.New(reflect.TypeOf(want).Elem()).Interface()
		if err := event.Decode(got); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%v: got %+v and %v, want %+v", event, got, err, want)
		}
		delete(objects, event.Topic)
		if len(objects) == 0 {
			return
		}
	}
}

// TestRealEventsDecodeIntoOfficialTypes registers a job with the Nomad that NOMAD_BIN names.
func TestRealEventsDecodeIntoOfficialTypes(t *testing.T) {
	server, err := nomadtest.StartProcess(t.Context())
	if errors.Is(err, nomadtest.ErrNoBinary) {
		t.Skip(err)
	}
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close()
	client := server.Client()
	official, err := api.NewClient(&api.Config{Address: client.Address(), HttpClient: client.HTTPClient()})
	if err != nil {
		t.Fatal(err)
	}
	task := api.NewTask("task", "exec").SetConfig("command", "true")
	if _, _, err := official.Jobs().Register(api.NewServiceJob("web", "web", "global", 50).AddTaskGroup(api.NewTaskGroup("group", 1).AddTask(task)), nil); err != nil {
		t.Fatal(err)
	}

	var job api.Job
	var evaluation api.Evaluation
	var deployment api.Deployment
	into := map[string]any{"Job": &job, "Evaluation": &evaluation, "Deployment": &deployment}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for event, err := range watch.Events(ctx, client, watch.EventOptions{}) {
		if err == nil && into[event.Topic] != nil {
			err = event.Decode(into[event.Topic])
		}
		if err != nil {
			t.Fatal(err)
		}
		delete(into, event.Topic)
		if len(into) == 0 {
			break
		}
	}
	if *job.ID != "web" || job.TaskGroups[0].Tasks[0].Config["command"] != "true" || evaluation.JobID != "web" || deployment.JobID != "web" {
		t.Errorf("got %+v, %+v and %+v", job, evaluation, deployment)
	}
}
