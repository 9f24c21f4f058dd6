/**
 * Words that must not appear in identifiers and file names, with the standard term to use instead.
 * The code once used these as private names for concepts that Envoy, etcd, SwarmKit, memberlist and
 * liburing have well-known names for. A key may list several forms, and a form may be two words.
 */
export const bannedWords: Readonly<Record<string, string>> = {
  // Messages
  'question questions ask asks asked asking asker askable': 'request, send or client',
  'answer answers answered answering unanswered': 'response or respond',
  'tell tells told telling say says said saying spoken': 'send, emit, report or notify',
  'hear hears heard hearing unheard': 'receive, handle or last seen',
  'rumour rumours': 'member update',
  conversation: 'message handler',
  'knock knocks knocking doorstep': 'reachability probe or dial',
  'greet greeting': 'banner, handshake or PROXY header',
  'complain complaint complaints because': 'error or reason',
  verdict: 'status, result or local reply',
  'wish wishes': 'options or update',

  // Time
  'patience patient': 'timeout',
  'turn turns': 'loop iteration',
  'life lives': 'incarnation',
  reign: 'leader loop or term',
  lately: 'recent',
  worn: 'expiring',

  // Peers
  'stranger strangers': 'unauthenticated peer',
  'newcomer newcomers': 'joining node',
  'founder founding': 'bootstrap node or bootstrap',
  'visitors guest guests': 'client or handoff',
  'forsaken forlorn': 'disconnected',
  'believe believed disbelief': 'trust or validate',
  'acquaintance acquaintances': 'known peers',
  'twin twins': 'fake or duplicate',
  roster: 'registry or set',
  'roll-call': 'manager probe',
  standing: 'role or state',
  'somebody nobody whoever anybody everybody': 'the name of the thing',

  // Ingress and I/O
  'entrance entrances door doors': 'listener or binding',
  crew: 'worker pool',
  'seat seats seated': 'slot or index',
  census: 'connection limiter',
  junction: 'bidirectional copy',
  'seeker finder searcher': 'connector or handler',
  'room rooms': 'buffer or capacity',
  'piece pieces crumb crumbs': 'slice or chunk',
  'crowd crowded': 'high load',
  'inbox outbox intake outlet inlet': 'receive buffer, send buffer, reader or writer',
  agenda: 'deferred queue',
  estate: 'thread resources',
  bell: 'waker',
  passer: 'splicer',
  'last-words': 'read after reset, or log tail',
  reminder: 'log throttle',
  tally: 'stats or counts',
  attendance: 'concurrency limiter',

  // Orchestration and storage
  worksheet: 'change set',
  witness: 'manifest',
  vault: 'autolock disk',
  'seal seals sealed sealer sealing unseal': 'encrypt or decrypt',
  'draw draws drawn': 'generate or pick',
  longest: 'max',

  // Tests
  'story stories scene scenes': 'scenario',
  'hungry meal': 'bulk',
  manners: 'options',
  'weather trouble': 'network fault',
  'hunter hunt': 'search',
  'sighting sightings': 'observation',
}

/**
 * Field names that contain a banned word and must stay, because they are written to disk or sent to
 * other processes, which may run an older version, or belong to a library.
 */
export const wireNames: readonly string[] = ['answers', 'draw', 'isSealed', 'questions']

/**
 * Personal pronouns. Software is "it", so comments and messages name the component. The account in a
 * line of `/etc/passwd` is not one.
 */
export const personalPronouns =
  /\b(?:who|whom|whoever|somebody|nobody(?!:x:)|anybody|everybody|he|him|his)\b/i

const replacements = new Map(
  Object.entries(bannedWords).flatMap(([forms, use]) =>
    forms.split(' ').map((form) => [form, use] as const),
  ),
)

/** Returns a message for each banned word in an identifier or a path, in any letter case. */
export function findBannedWords(name: string): string[] {
  const words = (name.match(/[A-Z]?[a-z]+|[A-Z]+(?![a-z])/g) ?? []).map((word) =>
    word.toLowerCase(),
  )
  const pairs = words.slice(1).map((word, at) => `${words[at]}-${word}`)
  return [...words, ...pairs]
    .filter((word) => replacements.has(word))
    .map((word) => `"${word}" in ${name}: use ${replacements.get(word)}`)
}
