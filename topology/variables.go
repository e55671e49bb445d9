package topology

// Environment variables.
const (
	// LostVariable is one of Pulumi. It is "1" if a new, empty cluster may take the place of one of which
	// nothing is found.
	LostVariable = "WARREN_LOST"
	// UpgradeVariable is one of Pulumi. It is "1" if the images that have the stack's tags now are to be
	// deployed in place of those that the state has.
	UpgradeVariable = "WARREN_UPGRADE"
	// SkipTrialVariable is one of Pulumi. It is "1" if nodes get new settings without a trial.
	SkipTrialVariable = "WARREN_SKIP_TRIAL"
	// DesiredVariable tells the agent in a container what is desired, as JSON.
	DesiredVariable = "WARREN_DESIRED"
	// ErlangArgsVariable has the arguments that RabbitMQ's script adds to those of a node's virtual machine.
	ErlangArgsVariable = "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS"
	// LogFormatVariable tells the agent in a container the format of its log, a [LogFormat].
	LogFormatVariable = "WARREN_LOG_FORMAT"
)
