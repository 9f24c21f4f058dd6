// Swarm's templates in a service spec, such as `--hostname '{{.Node.Hostname}}'`. The API validates
// them, and the agent expands them when it creates the container.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import {
  formatGoValue,
  isRecord,
  parseGoTemplate,
  templateBudget,
  TemplateError,
  type TemplateBudget,
  type TemplateFunction,
} from './formats/go-template.ts'
import type { ContainerSpec, Mount } from './container-spec.ts'
import { visibleSlot } from './jobs/job.ts'
import { nodeById, type NodeView } from './node.ts'
import { taskName, type TaskView } from './task.ts'

/** The fields that a template can use. */
export interface TemplateContext {
  readonly Service: {
    readonly ID: string
    readonly Name: string
    readonly Labels: Readonly<Record<string, string>>
  }
  readonly Node: {
    readonly ID: string
    readonly Hostname: string
    readonly Platform: { readonly Architecture: string; readonly OS: string }
  }
  readonly Task: { readonly ID: string; readonly Name: string; readonly Slot: string }
}

/** The template that expands to two opening braces. */
export const quotedBraces = '{{"{{"}}'

/** Swarm's container name, `service.slot.taskid`, which is unique. */
export const containerName = (task: TaskView): string => `${taskName(task)}.${task.id}`

/** Returns the values of the template fields for a task on its node. */
export function templateContext(
  task: TaskView,
  host: { node: string; hostname: string; platform: TemplateContext['Node']['Platform'] },
): TemplateContext {
  const { body } = task
  const { ServiceID: ID, ServiceName: Name } = body.OneOff ?? body
  // As in Swarm, the node's id stands for the slot that the task of a global service lacks.
  const Slot = String(body.OneOff?.Slot ?? visibleSlot(body) ?? host.node)
  return {
    Service: { ID, Name, Labels: body.ServiceLabels ?? {} },
    Node: { ID: host.node, Hostname: host.hostname, Platform: host.platform },
    Task: { ID: task.id, Name: containerName(task), Slot },
  }
}

/** Returns the expanded hostname of a task, or null if it sets none or cannot be expanded. */
export function taskHostname(catalog: CatalogReader, task: TaskView): string | null {
  const { Hostname: template = '' } = task.spec.settings
  if (!template.includes('{{')) return template || null
  const node = nodeById(catalog, task.node ?? '')
  if (node === undefined) return null
  const known = expandedHostnames.get(task)
  if (known?.node === node) return known.text
  const { Hostname: hostname, Platform: platform } = node.body.Description
  const context = templateContext(task, { node: node.id, hostname, platform })
  const expanded = expandTemplate(template, context, {}, templateBudget(maxHostnameCost))
  const text = expanded.kind === 'text' ? expanded.text : null
  expandedHostnames.set(task, { node, text })
  return text
}

/**
 * Caches each task's expanded hostname. Every network table and every worker's projection needs the
 * hostnames of all tasks.
 */
const expandedHostnames = new WeakMap<TaskView, { node: NodeView; text: string | null }>()

/**
 * The budget for expanding one hostname template: about 1,000 steps, because the hostnames of
 * thousands of tasks are expanded without a pause.
 */
const maxHostnameCost = 100_000

/** The expanded text, or an error message that quotes the template. */
export type ExpansionResult =
  | { readonly kind: 'text'; readonly text: string }
  | { readonly kind: 'malformed'; readonly problem: string; readonly error: TemplateError }

/**
 * Expands the Go template in one string of a spec.
 *
 * @param added - Functions besides Go's own and Swarm's `join`. An error that one throws is passed on.
 */
export function expandTemplate(
  template: string,
  context: TemplateContext,
  added: Readonly<Record<string, TemplateFunction>> = {},
  budget: TemplateBudget = templateBudget(),
): ExpansionResult {
  if (!template.includes('{{')) return { kind: 'text', text: template }

  const { Platform } = context.Node
  const print = (value: unknown): string | null => {
    if (value === Platform) return `{${Platform.Architecture} ${Platform.OS}}`
    return !isRecord(value) || value === context.Service.Labels ? formatGoValue(value) : null
  }

  try {
    const text = parseGoTemplate(template, { join, ...added }, 'lenient').render(
      (path, action) => readField(context, path, action),
      print,
      budget,
    )
    return { kind: 'text', text }
  } catch (error) {
    if (!(error instanceof TemplateError)) throw error
    const problem = `template ${JSON.stringify(template)}: ${error.message}`
    return { kind: 'malformed', problem, error }
  }
}

/** A template of a container spec that cannot be expanded. */
export interface TemplateProblem {
  readonly kind: 'malformed'
  readonly problem: string
  /** The path of the field in the container spec, such as `['Env', 0]`. */
  readonly path: readonly (string | number)[]
}

/** Limit on the characters of all templates of a spec. The budget does not cover their parsing, and no stored spec is larger. */
const maxTemplatesLength = 512 * 1024

type TemplateFields = Pick<ContainerSpec, 'Env' | 'Hostname' | 'Mounts'>
type Expand = (text: string, ...path: (string | number)[]) => string

/**
 * Expands the fields in which Swarm allows templates: the environment, the hostname and mounts. They
 * share one budget, because a spec can have thousands of them.
 *
 * @param secret - The function `secret`, which only variables may call.
 */
export function expandContainer<Spec extends TemplateFields>(
  spec: Spec,
  context: TemplateContext,
  secret: TemplateFunction = sampleSecret,
): { readonly kind: 'spec'; readonly spec: Spec } | TemplateProblem {
  const problems: TemplateProblem[] = []
  const budget = templateBudget()
  let length = 0
  const expand: Expand = (text, ...path) => {
    if (text.includes('{{')) length += text.length
    if (length > maxTemplatesLength) {
      problems.push({ kind: 'malformed', problem: 'the templates of the spec are too long', path })
    }
    if (problems.length > 0) return text
    const expanded = expandTemplate(text, context, path[0] === 'Env' ? { secret } : {}, budget)
    if (expanded.kind === 'text') return expanded.text
    problems.push({ kind: 'malformed', problem: expanded.problem, path })
    return text
  }
  // As in Swarm, the name of a variable is no template.
  const expandVariable = (entry: string, at: number): string =>
    entry.replace(/(?<==).*/s, (value) => expand(value, 'Env', at))

  const { Env, Hostname, Mounts } = spec
  const result = {
    ...spec,
    ...(Env !== undefined && { Env: Env.map(expandVariable) }),
    ...(Hostname !== undefined && { Hostname: expand(Hostname, 'Hostname') }),
    ...(Mounts !== undefined && {
      Mounts: Mounts.map((mount, at) =>
        expandMount(mount, (text, ...path) => expand(text, 'Mounts', at, ...path)),
      ),
    }),
  }
  return problems[0] ?? { kind: 'spec', spec: result }
}

/** Returns the first template of a spec that cannot be expanded for any task, or null. */
export function validateTemplates(
  spec: TemplateFields,
  secret?: TemplateFunction,
): TemplateProblem | null {
  const expanded = expandContainer(spec, sampleContext, secret)
  return expanded.kind === 'malformed' ? expanded : null
}

/** @returns An error message if the template cannot be expanded for any task; otherwise null. */
export function validateTemplate(text: string): string | null {
  const expanded = expandTemplate(text, sampleContext)
  return expanded.kind === 'malformed' ? expanded.problem : null
}

/**
 * A stand-in for ids and names when a template is validated. It has a typical length, so that a
 * valid `slice` passes.
 */
const sampleId = 'x'.repeat(25)
const sampleContext: TemplateContext = {
  Service: { ID: sampleId, Name: sampleId, Labels: {} },
  Node: { ID: sampleId, Hostname: sampleId, Platform: { Architecture: 'x86_64', OS: 'linux' } },
  Task: { ID: sampleId, Name: `${sampleId}.1.${sampleId}`, Slot: '1' },
}

/** A stand-in for the function `secret`. Only a task's node has the data, when it delivers the task's files. */
export const sampleSecret: TemplateFunction = {
  arity: 1,
  call: (target) => (typeof target === 'string' ? sampleId : null),
}

const join: TemplateFunction = {
  call: (separator, ...parts) =>
    typeof separator === 'string' && parts.every((part) => typeof part === 'string')
      ? parts.join(separator)
      : null,
}

/**
 * Returns the value of a template's field, such as `.Node.Hostname`. A missing label is empty and
 * not an error, even if the path continues, as in `.Service.Labels.com.example.tier`.
 */
function readField(context: TemplateContext, path: readonly string[], action: string): unknown {
  const { Labels: labels } = context.Service
  let value: unknown = context
  for (const name of path) {
    if (isRecord(value) && Object.hasOwn(value, name)) value = value[name]
    else if (value === labels) return ''
    else throw new TemplateError(action)
  }
  return value
}

function expandMount(mount: Mount, expand: Expand): Mount {
  const { Source, Target, VolumeOptions } = mount
  return {
    ...mount,
    Target: expand(Target, 'Target'),
    ...(Source !== undefined && { Source: expand(Source, 'Source') }),
    ...(VolumeOptions !== undefined && {
      VolumeOptions: {
        ...VolumeOptions,
        ...(VolumeOptions.Labels !== undefined && {
          Labels: mapValues(VolumeOptions.Labels, (text, key) =>
            expand(text, 'VolumeOptions', 'Labels', key),
          ),
        }),
        ...(VolumeOptions.DriverConfig !== undefined && {
          DriverConfig: {
            ...VolumeOptions.DriverConfig,
            Options: mapValues(VolumeOptions.DriverConfig.Options ?? {}, (text, key) =>
              expand(text, 'VolumeOptions', 'DriverConfig', 'Options', key),
            ),
          },
        }),
      },
    }),
  }
}

const mapValues = (
  map: Readonly<Record<string, string>>,
  transform: (text: string, key: string) => string,
): Record<string, string> =>
  Object.fromEntries(Object.entries(map).map(([key, value]) => [key, transform(value, key)]))
