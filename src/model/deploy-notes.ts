// What `meshctl stack deploy` knows about a service, and the spec does not tell. Like the mark of a
// deploy, these labels are no settings: they change only together with something else.
import { parseJsonObject } from '#mesh/base/json.ts'
import type { ServiceSpec } from './docker.ts'

const choicesLabel = 'meshd.stack.chosen'
const nodeLabel = 'meshd.stack.node'
const homeLabel = 'meshd.stack.home'
const pathsLabel = 'meshd.stack.paths'

/** The labels that hold the notes. */
export const deployNoteLabels: readonly string[] = [choicesLabel, nodeLabel, homeLabel, pathsLabel]

/** What the user has asked for, and is no default: `--compat swarm`, an update order or a failure action. */
export type DeployChoice = 'swarm' | 'start-first' | 'rollback'

/** The notes about one service. */
export interface DeployNotes {
  readonly choices: readonly DeployChoice[]
  /** The id of the node whose files the service's `./` mounts mean. */
  readonly node?: string | undefined
  /** The constraints of the stack's services with data. The leader has yet to see those that start later. */
  readonly homeConstraints?: readonly string[]
  readonly folders?: ProjectFolders | undefined
}

/** By its path on the node: how the project names a folder that a service writes to, such as `./data`. */
export type ProjectFolders = Readonly<Record<string, string>>

/** Whether the deploy has noted a choice. */
export const hasChosen = ({ Labels }: ServiceSpec, choice: DeployChoice): boolean =>
  Labels?.[choicesLabel]?.split(',').includes(choice) === true

/** Returns the id of the node that has the files of a service's project, if it was deployed on one. */
export const projectNodeOf = ({ Labels }: ServiceSpec): string | undefined => Labels?.[nodeLabel]

/** Returns the constraints that the node for the data of a service's stack should meet. */
export const homeConstraintsOf = ({ Labels }: ServiceSpec): string[] =>
  Labels?.[homeLabel]?.split(',') ?? []

/** Returns how the project of a service names a folder of the node, if it does so by a relative path. */
export function projectFolderOf({ Labels }: ServiceSpec, path: string): string | undefined {
  const relative = parseJsonObject(Labels?.[pathsLabel] ?? '')?.[path]
  return typeof relative === 'string' ? relative : undefined
}

/** Adds the notes to a spec. */
export function withDeployNotes(spec: ServiceSpec, notes: DeployNotes): ServiceSpec {
  const { choices, node, homeConstraints = [], folders } = notes
  const Labels = {
    ...spec.Labels,
    ...(choices.length > 0 && { [choicesLabel]: choices.join(',') }),
    ...(node !== undefined && { [nodeLabel]: node }),
    ...(homeConstraints.length > 0 && { [homeLabel]: homeConstraints.join(',') }),
    ...(folders !== undefined && { [pathsLabel]: JSON.stringify(folders) }),
  }
  return { ...spec, Labels }
}

/** Returns the spec with one more choice, as for a flag of `service update`. */
export function withChoice(spec: ServiceSpec, choice: DeployChoice): ServiceSpec {
  if (hasChosen(spec, choice)) return spec
  const choices = [spec.Labels?.[choicesLabel] ?? [], choice].flat().join(',')
  return { ...spec, Labels: { ...spec.Labels, [choicesLabel]: choices } }
}

/** Whether a service may have got an update setting by default. Only a site does, so others need no note. */
export const mayBeDefault = (spec: ServiceSpec, choice: 'start-first' | 'rollback'): boolean =>
  !hasChosen(spec, choice) &&
  Object.keys(spec.Labels ?? {}).some((label) => /^(?:mesh\.route$|traefik\.)/.test(label))

/** Whether the user has asked that an old and a new task run side by side. */
export const choseStartFirst = (spec: ServiceSpec): boolean =>
  spec.UpdateConfig?.Order === 'start-first' && !mayBeDefault(spec, 'start-first')
