// The kinds of risk that `--accept` takes. They are part of the command line, so they stay as they are.

interface RiskKindRow {
  /** The forms of what follows the kind. Upper case stands for a name. */
  readonly subjects: readonly string[]
  readonly meaning: string
}

const rows = {
  access: {
    subjects: ['SITE'],
    meaning: 'A site or a port would be open to more clients than before',
  },
  'anonymous-volume': {
    subjects: ['SERVICE'],
    meaning: 'A service would lose the files of an anonymous volume',
  },
  backup: {
    subjects: ['image', 'size'],
    meaning:
      '`image`: the data would return without the image that wrote it. `size`: a backup is much smaller than the one before',
  },
  backups: { subjects: ['TARGET'], meaning: 'The node holds the backups of a target' },
  bind: { subjects: ['PATH'], meaning: 'The node has data in a folder that tasks mount' },
  'both-sides': {
    subjects: ['SERVICE'],
    meaning: 'A service is started on both sides, and the Swarm may lack what was written here',
  },
  'by-hand': {
    subjects: ['SERVICE'],
    meaning: 'A rollback would undo a change that no release has made',
  },
  calls: { subjects: ['NETWORK'], meaning: 'The isolation would refuse calls that work today' },
  changed: {
    subjects: ['SERVICE'],
    meaning: 'The service has another image or other mounts on the other side',
  },
  config: {
    subjects: ['NAME'],
    meaning: "A config of that name exists, and differs from the Swarm's",
  },
  data: {
    subjects: ['PATH:OWNER', 'VOLUME:OWNER'],
    meaning:
      'A task would start without its data, or files from outside the project would be shipped',
  },
  'data:partial-rollback': {
    subjects: ['OWNER'],
    meaning: 'The restore point lacks some of the data, which would keep its present state',
  },
  'data:restore-point': {
    subjects: ['STACK'],
    meaning: 'The restore point cannot be made, so the deploy would go on without one',
  },
  doctor: { subjects: ['CHECK'], meaning: 'A check of `meshctl doctor` fails' },
  firewall: { subjects: ['PORT'], meaning: "A node's firewall would close a port" },
  guard: {
    subjects: ['SITE:OWNERS'],
    meaning: 'A site or a port would lose a guard, such as a password',
  },
  'left-data': {
    subjects: ['SERVICE'],
    meaning: 'A service has written data on a node on which the Swarm will not run it',
  },
  link: { subjects: ['CALLER:SERVICE'], meaning: 'A caller would no longer reach a service' },
  login: { subjects: ['SITE:OWNERS'], meaning: "A site's login would go to another server" },
  network: { subjects: ['NAME'], meaning: 'A network would not work as it does now' },
  'no-task': {
    subjects: ['SERVICE'],
    meaning: 'A service has no running task in the Swarm, so its health is not checked',
  },
  option: { subjects: ['NAME'], meaning: 'An option of Traefik would be lost' },
  overwrite: {
    subjects: ['SETTING'],
    meaning: 'A setting has changed both in Traefik and in the edge',
  },
  port: { subjects: ['PORT'], meaning: 'A TCP port does not answer as it did before' },
  route: { subjects: ['SITE:OWNERS', 'ROUTER'], meaning: 'A route that works would break' },
  schedule: {
    subjects: ['SERVICE'],
    meaning: 'A schedule would end, or its current run would begin again',
  },
  secret: {
    subjects: ['NAME'],
    meaning: "A secret of that name exists, and may differ from the Swarm's",
  },
  service: { subjects: ['NAME'], meaning: 'No other node may run a service' },
  settings: { subjects: ['NAME'], meaning: "A setting of the edge differs from Traefik's" },
  site: {
    subjects: ['SITE:OWNERS', 'HOST'],
    meaning:
      "A route would take another owner's traffic, or a site does not answer as it did before",
  },
  slots: { subjects: ['SERVICE'], meaning: 'A service has a volume or a folder for each slot' },
  snapshot: { subjects: ['foreign'], meaning: 'The snapshot is from another cluster' },
  state: {
    subjects: ['cluster', 'node'],
    meaning: "The cluster's state, or that of a node, would be deleted",
  },
  traefik: { subjects: ['count'], meaning: 'The Swarm does not have exactly one Traefik' },
  unchecked: { subjects: ['routes'], meaning: 'The change is too large to check' },
  'unread-file': { subjects: ['SERVICE'], meaning: 'A file of Traefik cannot be read' },
  'unread-volumes': {
    subjects: ['SERVICE'],
    meaning: "A service's anonymous volumes cannot be listed",
  },
  volume: { subjects: ['NAME'], meaning: 'The node has the data of a volume' },
  writer: {
    subjects: ['CONTAINER'],
    meaning: 'Another container writes to the data of a new service',
  },
} as const

/** The start of a risk's id. */
export type RiskKind = keyof typeof rows

/** What `--accept` takes: a kind and its subject, such as `anonymous-volume:shop_redis`. */
export type RiskId<Kind extends RiskKind = RiskKind> = `${Kind}:${string}`

/** Describes each kind for the reference. */
export const riskKinds: Readonly<Record<RiskKind, RiskKindRow>> = rows
