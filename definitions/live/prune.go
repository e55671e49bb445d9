package live

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"path/filepath"
	"slices"
	"strings"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"warren/definitions"
	"warren/internal/english"
	"warren/internal/observe"
	"warren/internal/plan"
	"warren/internal/project"
	"warren/internal/terminal"
	"warren/internal/wait"
	"warren/topology"
)

// StackFiles returns the paths of the stack's definitions files, which are listed in the
// warren:application setting and declare queues, users and policies. The paths are resolved against the
// project directory, or against the working directory if there is no project.
func StackFiles(outputs topology.Outputs) []string {
	dir, err := project.Find(".")
	if err != nil {
		dir = "."
	}
	var files []string
	for _, file := range outputs.Application {
		files = append(files, filepath.Join(dir, file))
	}
	return files
}

// IsWholeStack reports whether the desired definitions include all that the stack declares.
func (o Options) IsWholeStack(outputs topology.Outputs) bool {
	return o.checkWholeStack(outputs) == nil
}

// checkWholeStack returns an error unless the desired definitions include all that the stack declares. Only
// then may the definitions that are not among them be removed.
func (o Options) checkWholeStack(outputs topology.Outputs) error {
	if o.WholeStack {
		return nil
	}
	if outputs.InlineDefinitions {
		return fmt.Errorf("--prune would remove the items that the Pulumi program defines: run `%s=1 pulumi "+
			"up` instead", topology.PruneVariable)
	}
	passed := absolutePaths(o.Files)
	for i, file := range absolutePaths(StackFiles(outputs)) {
		if !slices.Contains(passed, file) {
			return fmt.Errorf("--prune would remove everything that %s declares: pass that file too, or omit "+
				"--prune", outputs.Application[i])
		}
	}
	return nil
}

func absolutePaths(files []string) (paths []string) {
	for _, file := range files {
		paths = append(paths, absolutePath(file))
	}
	return paths
}

// absolutePath returns file itself if there is no working directory.
func absolutePath(file string) string {
	path, err := filepath.Abs(file)
	if err != nil {
		return file
	}
	return path
}

// inUseError explains why a definition cannot be removed.
type inUseError struct {
	ID definitions.ID
	// Reasons contains at least one reason.
	Reasons []string
}

func (e *inUseError) Error() string {
	return fmt.Sprintf("%s cannot be removed: it %s", e.ID, strings.Join(e.Reasons, ", and "))
}

// findInUse returns an *inUseError for each removal that would take a queue away from its consumers, or also
// delete a definition that was never in the definitions files. It also returns the messages that the removals
// would discard. removals lists the removals to check, whereas removing contains all definitions that are
// being removed. err is an error that prevented the check.
func (s *State) findInUse(
	ctx context.Context, removals []definitions.Change, removing map[definitions.ID]bool,
) (refusals []error, losses plan.Losses, err error) {
	var queues []definitions.ID
	for _, removal := range removals {
		var reasons []string
		switch removal.Kind {
		case definitions.Queue:
			queues = append(queues, removal.ID)
		case definitions.Exchange:
			reasons, err = s.usesOfExchange(ctx, removal.ID, removing)
		case definitions.VHost:
			reasons, err = s.usesOfVHost(ctx, removal.ID, removing)
		}
		if err != nil {
			return nil, nil, err
		}
		if len(reasons) > 0 {
			refusals = append(refusals, &inUseError{removal.ID, reasons})
		}
	}

	contents, err := s.count(ctx, queues)
	if err != nil {
		return nil, nil, err
	}
	for _, loss := range contents {
		if consumers := loss.Consumers - s.countRemovedShovels(queueOf(loss), removing); consumers > 0 {
			refusals = append(refusals, &inUseError{queueOf(loss), usesOfQueue(0, consumers)})
		}
		if loss.Messages != 0 {
			losses = append(losses, loss)
		}
	}
	return refusals, losses, nil
}

// checkRemovals returns an error that lists the results of findInUse. If acceptLoss is true, messages do not
// prevent a removal.
func (s *State) checkRemovals(
	ctx context.Context, removals []definitions.Change, removing map[definitions.ID]bool, acceptLoss bool,
) error {
	refusals, losses, err := s.findInUse(ctx, removals, removing)
	if err != nil {
		return err
	}
	if len(losses) > 0 && !acceptLoss {
		refusals = append(refusals, fmt.Errorf("%s cannot be removed: %w", english.Plural(len(losses), "queue"),
			observe.LossError(losses)))
	}
	return errors.Join(refusals...)
}

// usesOfQueue returns the reasons why a queue with the given contents cannot be removed.
func usesOfQueue(messages, consumers int) (reasons []string) {
	switch {
	case messages == plan.Uncounted:
		reasons = append(reasons, "may contain messages, which RabbitMQ cannot count at the moment")
	case messages > 0:
		reasons = append(reasons, "contains "+english.Plural(messages, "message"))
	}
	if consumers > 0 {
		reasons = append(reasons, "has "+english.Plural(consumers, "consumer"))
	}
	return reasons
}

// disconnectTimeout is how long a shovel that has been removed may take to disconnect from its queue.
const disconnectTimeout = 20 * time.Second

// checkStillUnused counts the contents of the queues among the removals again before the first of them is
// deleted, because they may have changed since the first check. If shovels that consumed from the queues were
// just removed, it waits for them to disconnect.
func (s *State) checkStillUnused(ctx context.Context, removals []definitions.Change, acceptLoss bool) error {
	removing := idsOf(removals)
	queues := slices.DeleteFunc(slices.Clone(removals),
		func(c definitions.Change) bool { return c.Kind != definitions.Queue })
	check := func(ctx context.Context) error { return s.checkRemovals(ctx, queues, nil, acceptLoss) }
	if !slices.ContainsFunc(queues,
		func(c definitions.Change) bool { return s.countRemovedShovels(c.ID, removing) > 0 }) {
		return check(ctx)
	}
	return wait.Within(ctx, disconnectTimeout, time.Second, "the removed shovels to disconnect", check)
}

// deleteReplicated deletes a quorum queue or a stream if it is still unused. RabbitMQ cannot make the
// deletion itself depend on that, so a message can arrive in between. The queue is therefore inspected and
// deleted over one AMQP channel, whose response, unlike that of the management API, counts the messages of a
// quorum queue.
func (s *State) deleteReplicated(ctx context.Context, queue definitions.ID, acceptLoss bool) error {
	connection, err := s.connect(ctx, queue.VHost)
	if err != nil {
		return err
	}
	defer connection.Close()
	// The client library has no timeout of its own.
	timeout := time.AfterFunc(changeTimeout, func() { _ = connection.CloseDeadline(time.Now()) })
	defer timeout.Stop()
	channel, err := connection.Channel()
	if err != nil {
		return err
	}

	current, err := channel.QueueDeclarePassive(queue.Name, true, false, false, false, nil)
	if amqpErr, ok := errors.AsType[*amqp.Error](err); ok && amqpErr.Code == amqp.NotFound {
		// The queue is gone or has stopped. Only the management API tells these cases apart.
		if exists, findErr := s.Find(ctx, Path("queues", queue.VHost, queue.Name), new(any)); !exists {
			return findErr
		}
	}
	if err != nil {
		return err
	}
	if acceptLoss {
		current.Messages = 0
	}
	if reasons := usesOfQueue(current.Messages, current.Consumers); len(reasons) > 0 {
		return &inUseError{queue, reasons}
	}

	deleted, err := channel.QueueDelete(queue.Name, false, false, false)
	if err != nil {
		return fmt.Errorf("the deletion has failed, or has not finished within %s: %w", changeTimeout, err)
	}
	if deleted > 0 && !acceptLoss {
		return fmt.Errorf("the queue was deleted together with %s that arrived after it had been found "+
			"empty. A client is still publishing to it: stop that client, or declare the queue again",
			english.Plural(deleted, "message"))
	}
	return nil
}

// countRemovedShovels returns the number of shovels that consume from a queue and are being removed.
// Shovels are removed before queues.
func (s *State) countRemovedShovels(queue definitions.ID, removing map[definitions.ID]bool) int {
	n := 0
	for _, parameter := range s.Actual.OfKind(definitions.Parameter) {
		value, _ := parameter.Properties["value"].(map[string]any)
		consumes := definitions.Text(value["src-queue"]) == queue.Name &&
			isLocalSource(value["src-uri"], queue.VHost)
		if removing[parameter.ID] && consumes {
			n++
		}
	}
	return n
}

// isLocalSource reports whether a shovel is certain to read from the given virtual host of its own cluster.
// uri is the shovel's src-uri, which is one URI or a list. A shovel can pick any of its URIs, and a URI
// with a host name may refer to another cluster.
func isLocalSource(uri any, vhost string) bool {
	addresses, isList := uri.([]any)
	if !isList {
		addresses = []any{uri}
	}
	return !slices.ContainsFunc(addresses, func(address any) bool {
		u, _, err := definitions.ParseURI(definitions.Text(address))
		if err != nil || u.Host != "" {
			return true
		}
		uriVHost := topology.DefaultVirtualHost
		if u.Path != "" {
			uriVHost = strings.TrimPrefix(u.Path, "/")
		}
		return uriVHost != vhost
	})
}

// usesOfExchange reports the bindings of an exchange that are not being removed. The incoming bindings are
// taken from the exported definitions. The outgoing bindings are queried from the cluster, because the
// export omits bindings to exclusive queues.
func (s *State) usesOfExchange(
	ctx context.Context, id definitions.ID, removing map[definitions.ID]bool,
) ([]string, error) {
	var outgoing []struct{}
	path := Path("exchanges", id.VHost, id.Name, "bindings", "source")
	if err := s.Get(ctx, path, &outgoing); err != nil {
		return nil, fmt.Errorf("inspecting %s: %w", id, err)
	}
	remainingBindings := len(outgoing)
	for _, binding := range s.Actual.OfKind(definitions.Binding) {
		isSource := binding.Text("source") == id.Name
		isDestination := binding.Text("destination_type") == "exchange" &&
			binding.Text("destination") == id.Name
		switch {
		case binding.VHost != id.VHost:
		case isSource && removing[binding.ID]:
			remainingBindings--
		case !isSource && isDestination && !removing[binding.ID]:
			remainingBindings++
		}
	}
	if remainingBindings <= 0 {
		return nil, nil
	}
	return []string{"has " + english.Plural(remainingBindings, "binding") +
		" not declared by the definitions files"}, nil
}

// usesOfVHost reports the contents of a virtual host that were never in the files. Permissions, and
// exchanges whose names RabbitMQ generated, do not prevent the removal. Server-named queues do prevent it,
// because they may contain messages.
func (s *State) usesOfVHost(
	ctx context.Context, id definitions.ID, removing map[definitions.ID]bool,
) ([]string, error) {
	var reasons []string
	if vhost, _ := s.Actual.Find(id); vhost.Properties[definitions.KeyProtected] == true {
		reasons = append(reasons, "is protected from deletion until you run `rabbitmqctl "+
			"disable_vhost_deletion_protection "+terminal.ShellJoin(terminal.Operands(id.Name)...)+"`")
	}
	exclusive, remainingQueueCount, err := s.countQueues(ctx, id, removing)
	if err != nil {
		return nil, err
	}
	if exclusive > 0 {
		reasons = append(reasons,
			"has "+english.Plural(exclusive, "exclusive queue")+" owned by connected clients")
	}
	actual := s.Actual.Portable(nil, topology.ManagedTag)
	for _, kind := range definitions.Kinds {
		undeclaredCount := 0
		for _, item := range actual.OfKind(kind) {
			if item.VHost == id.Name && !removing[item.ID] {
				undeclaredCount++
			}
		}
		switch kind {
		case definitions.Permission:
			continue
		case definitions.Queue:
			undeclaredCount = remainingQueueCount
		}
		if undeclaredCount > 0 {
			reasons = append(reasons,
				"has "+english.Plural(undeclaredCount, string(kind))+" not declared by the definitions files")
		}
	}
	return reasons, nil
}

// countQueues counts the exclusive queues in a virtual host, and the other queues that are not being
// removed. It queries the cluster, because the exported definitions omit exclusive queues and may be out of
// date.
func (s *State) countQueues(
	ctx context.Context, vhost definitions.ID, removing map[definitions.ID]bool,
) (exclusive, others int, err error) {
	var queues []struct {
		Name      string `json:"name"`
		Exclusive bool   `json:"exclusive"`
	}
	if _, err := s.Find(ctx, Path("queues", vhost.Name)+"?disable_stats=true", &queues); err != nil {
		return 0, 0, fmt.Errorf("inspecting %s: %w", vhost, err)
	}
	for _, queue := range queues {
		switch {
		case queue.Exclusive:
			exclusive++
		case !removing[definitions.ID{Kind: definitions.Queue, VHost: vhost.Name, Name: queue.Name}]:
			others++
		}
	}
	return exclusive, others, nil
}

// checkStillEmpty inspects a virtual host again immediately before it is deleted. The pruned queues have
// been deleted by then, so any remaining queue is new.
func (s *State) checkStillEmpty(ctx context.Context, vhost definitions.ID) error {
	exclusive, others, err := s.countQueues(ctx, vhost, nil)
	if err != nil {
		return err
	}
	if n := exclusive + others; n > 0 {
		return &inUseError{vhost, []string{"has " + english.Plural(n, "queue") + " created in the meantime"}}
	}
	return nil
}

// connectTimeout is the timeout for opening a connection to a virtual host.
const connectTimeout = 30 * time.Second

// connect opens an AMQP connection to a virtual host on the current node, as the administrator.
func (s *State) connect(ctx context.Context, vhost string) (*amqp.Connection, error) {
	outputs := s.cluster.Outputs()
	endpoint := ""
	for i, node := range outputs.Nodes {
		if node.Name == s.node.Name && i < len(outputs.AMQPURLs) {
			endpoint = outputs.AMQPURLs[i]
		}
	}
	u, err := url.Parse(endpoint)
	if err != nil || u.Host == "" {
		// The parse error is not wrapped, because it would reveal the password.
		return nil, errors.New("an AMQP endpoint in the stack outputs is not a valid URI")
	}
	u.Path = "/" + vhost
	u.RawPath = "/" + url.PathEscape(vhost)
	u.User = url.UserPassword(outputs.Username, outputs.Password)

	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	connection, err := s.cluster.DialAMQP(ctx, u.String(), nil)
	if err != nil {
		return nil, fmt.Errorf("opening an AMQP connection to vhost %s: %w", vhost, err)
	}
	return connection, nil
}
