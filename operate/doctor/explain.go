package doctor

// explain says what a problem means and how to fix it.
type explain func(*consultation, Problem) (means string, fix []string)

// explanations are those of all kinds but MembershipDiffers, which becomes the diagnosis Inconsistent.
var explanations = map[Kind]explain{
	NodeMissing:       nodeMissing,
	NodeDown:          nodeDown,
	NodePaused:        nodePaused,
	NodeBooting:       nodeBooting,
	AppStopped:        appStopped,
	NodeWithoutQueues: nodeWithoutQueues,
	ManagementSilent:  managementSilent,
	ManagementRefuses: managementRefuses,
	AMQPSilent:        amqpSilent,
	NodeDrained:       nodeDrained,

	WrongType:           wrongType,
	NotInStack:          (*consultation).notInStack,
	Partition:           partition,
	MemoryAlarm:         memoryAlarm,
	DiskAlarm:           diskAlarm,
	MemoryLow:           memoryLow,
	DiskLow:             diskLow,
	DescriptorsLow:      descriptorsLow,
	ProcessesLow:        processesLow,
	ConnectionsLow:      connectionsLow,
	CookieMismatch:      cookieMismatch,
	CookieUnreadable:    cookieUnreadable,
	VersionMismatch:     versionMismatch,
	SeriesDiffers:       seriesDiffers,
	FeatureFlagMismatch: featureFlagMismatch,

	QueuesUnknown:    queuesUnknown,
	QueueHalfDeleted: queueHalfDeleted,
	QueueNoLeader:    queueNoLeader,
	ReplicaOffline:   replicaOffline,
	ElectionsRepeat:  electionsRepeat,
	NothingConfirmed: nothingConfirmed,
	ReplicaNotVoting: replicaNotVoting,
	ReplicaBehind:    replicaBehind,
	TooFewReplicas:   tooFewReplicas,
	QueueDown:        queueDown,
	NotReplicated:    notReplicated,
	LeadersNotSpread: leadersNotSpread,

	LoadBalancerDown:     loadBalancerDown,
	ServerDown:           serverDown,
	ServerWronglyUp:      serverWronglyUp,
	ServerMissing:        serverMissing,
	ConnectionsNotSpread: connectionsNotSpread,

	CertificateRefused: certificateFails,
	CertificateEnds:    certificateFails,

	HelperMissing:     helperMissing,
	HelperDown:        helperDown,
	HelperUnhealthy:   helperUnhealthy,
	OutputsIncomplete: explainOutputsIncomplete,
}

// unexplained is for a problem that nothing more is known of than what it says.
func unexplained(c *consultation, _ Problem) (string, []string) {
	return "See what was found.", []string{shell("warren", "status", "--stack", c.Stack)}
}
