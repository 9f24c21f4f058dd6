// The words by which one process recognises a message of another, where the format has no field for a code.
// The writer and the reader both take them from here. Either may be of the previous release, so a phrase is
// part of the wire format: reword the rest of a message freely, but not the phrase. Some readers put a phrase
// into a regular expression, so a phrase has no special characters.

/** Phrases in errors and warnings of the API, which `meshctl` recognises. */
export const apiPhrases = {
  /** Starts the refusal of a push whose blob was lost. The push then uploads the blob again. */
  missingBlob: 'the cluster lacks',
  /** Says that a manager has no room for a blob. The push then gives up. */
  noBlobSpace: 'too little space',
  /** Starts the reason for refusing an expired certificate, which `cert add` skips in an `acme.json`. */
  expiredCertificate: 'it expired',
  /** The reason of a 404 for which `ingress errors` looks for a route that is not served. */
  noRoute: 'no route matches this request',
} as const

/** Phrases in the warnings of `GET /info` that `swarm init` and `swarm join` print. */
export const entryWarningPhrases = {
  unusedSetting: 'the swarm setting',
  rootless: 'the engine is rootless',
  outboundOnly: 'this node is outbound only',
} as const

/** Phrases in the errors of backups that one node reports to another. */
export const backupPhrases = {
  /** Starts a manager's problem with a target. The target's name follows. */
  target: 'backup target',
  /** Says that the store of a `node:` target has no room. */
  storeFull: 'is nearly full',
} as const

/** The starts of the errors of backups that end with a task's output. */
export const commandFailurePhrases = {
  dumpExited: 'mesh.backup.dump exited',
  dumpEmpty: 'the output of mesh.backup.dump is empty',
  verifyExited: 'mesh.backup.verify exited',
} as const

/** Phrases in a node's refusals that show an interruption, after which a backup or a restore is repeated. */
export const interruptionPhrases = {
  silent: 'does not respond',
  cutOff: 'is cut off',
  cut: 'was cut',
  ended: 'the connection ended',
  locked: 'has locked the repository',
  preparing: 'being prepared',
  tooManyStreams: 'too many streams',
  notServed: 'does not serve this kind',
} as const
