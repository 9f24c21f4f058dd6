// Go's text/template, shared by `meshctl --format` and the templates in a service spec: pipelines,
// variables, `if`, `with`, `range`, `define`, `template`, `block` and the predefined functions.
import {
  formatGoValue,
  isGoTrue,
  isRecord,
  predefinedFunctions,
  sortedEntries,
  type TemplateFunction,
} from './go-template-functions.ts'
import {
  maxTemplateDepth,
  parseTemplateTree,
  TemplateError,
  type TemplateAction,
  type TemplateExpression,
  type TemplateNode,
  type TemplateTree,
} from './go-template-syntax.ts'

export { formatGoValue, isRecord, TemplateError, type TemplateFunction }

/**
 * Returns the value of a field of the root, or throws if there is no such field.
 *
 * @param path - `['A', 'B']` for `.A.B`; empty for `.`.
 * @param action - The action with its braces, for error messages.
 * @param isCondition - The value is part of the condition of `if`, `with` or `range`.
 */
export type FieldResolver = (
  path: readonly string[],
  action: string,
  isCondition: boolean,
) => unknown

/** A parsed template. */
export interface GoTemplate {
  /** The field paths outside of control structures, in order and without the leading dot: `A.B`. */
  readonly fields: readonly string[]
  /**
   * Evaluates the template, and returns its output.
   *
   * @param print - Formats the value of an action. Null rejects the value.
   * @param budget - Shared by templates that are rendered without a pause. Rendering lowers it.
   * @throws TemplateError if a function rejects its arguments or the template takes too many steps,
   *   and whatever `resolve` or a function throws.
   */
  render(
    resolve: FieldResolver,
    print?: (value: unknown) => string | null,
    budget?: TemplateBudget,
  ): string
}

/** Bounds time and memory: the characters that may still be produced, with `stepCost` per step. */
export interface TemplateBudget {
  remaining: number
}

/** Creates a budget for rendering templates. The default lasts for about 80,000 steps. */
export const templateBudget = (remaining: number = 8 * 1024 * 1024): TemplateBudget => ({
  remaining,
})

type Functions = Readonly<Record<string, TemplateFunction>>

/**
 * Parses a template whose actions may call `functions`. These override the predefined ones.
 *
 * @param syntax - `lenient` allows any field name, and ignores the rest of an action from an
 *   unclosed quote on. Go rejects both, but a stored service spec may contain them.
 * @throws TemplateError if the template is malformed or calls an unknown function.
 */
export function parseGoTemplate(
  text: string,
  functions: Functions,
  syntax: 'strict' | 'lenient' = 'strict',
): GoTemplate {
  const all = { ...predefinedFunctions, ...functions }
  const canCall = (name: string, count: number): boolean => {
    if (name === 'and' || name === 'or') return count > 0
    return Object.hasOwn(all, name) && (all[name]?.arity ?? count) === count
  }

  let tree: TemplateTree
  try {
    tree = parseTemplateTree(text, canCall)
  } catch (error) {
    if (syntax === 'strict') throw error
    tree = parseTemplateTree(text, canCall, true)
  }

  return {
    fields: tree.nodes.flatMap((node) => (typeof node === 'string' ? [] : fieldsOf(node.value))),
    render: (resolve, print = formatGoValue, budget = templateBudget()) =>
      new Evaluation({ tree, functions: all, resolve, print, budget }).run(),
  }
}

function fieldsOf(value: TemplateExpression): string[] {
  if (value.kind === 'call') return value.args.flatMap(fieldsOf)
  const isField = value.kind === 'variable' && value.name === '.' && value.path.length > 0
  return isField ? [value.path.join('.')] : []
}

/** The value of `.` and `$` at the start. Only the resolver knows its fields. */
const root = Symbol('root')

const stepCost = 100
/** The escaping functions, which cost a step of the budget for each character. */
const escapers: readonly string[] = ['html', 'js', 'urlquery']

interface Scope {
  readonly variables: Map<string, unknown>
  readonly outer: Scope | null
  readonly depth: number
}

interface EvaluationInput {
  readonly tree: TemplateTree
  readonly functions: Functions
  readonly resolve: FieldResolver
  readonly print: (value: unknown) => string | null
  readonly budget: TemplateBudget
}

/** How a list of nodes ended early. */
type Jump = 'break' | 'continue' | null

class Evaluation {
  readonly #input: EvaluationInput
  #output = ''
  /** The action that is being evaluated. */
  #source = ''
  #isCondition = false

  constructor(input: EvaluationInput) {
    this.#input = input
  }

  run(): string {
    this.#nodes(this.#input.tree.nodes, newScope(root, 0))
    return this.#output
  }

  #nodes(nodes: readonly TemplateNode[], scope: Scope): Jump {
    this.#charge('')
    if (scope.depth > 2 * maxTemplateDepth) this.#fail('is nested too deeply')
    for (const node of nodes) {
      const jump = typeof node === 'string' ? this.#write(node) : this.#action(node, scope)
      if (jump !== null) return jump
    }
    return null
  }

  #action(action: TemplateAction, scope: Scope): Jump {
    const { kind, names } = action
    if (kind === 'break' || kind === 'continue') return kind
    this.#source = action.source
    this.#isCondition = kind === 'if' || kind === 'with' || kind === 'range'
    if (kind === 'template') return this.#template(action, scope)
    const value = this.#value(action.value, scope)
    if (kind === 'range') return this.#range(action, value, scope)
    if (kind === 'print') {
      if (names.length === 0) return this.#write(this.#input.print(value) ?? this.#fail())
      this.#bind(action, [value], scope)
      return null
    }
    const inner = innerScope(scope)
    this.#bind(action, [value], inner)
    if (!isGoTrue(value)) return this.#nodes(action.otherwise, inner)
    if (kind === 'with') inner.variables.set('.', value)
    return this.#nodes(action.body, inner)
  }

  #template({ names: [name = ''], value }: TemplateAction, scope: Scope): Jump {
    const nodes = this.#input.tree.definitions.get(name) ?? this.#fail('names no template')
    this.#nodes(nodes, newScope(this.#value(value, scope), scope.depth + 1))
    return null
  }

  #range(action: TemplateAction, value: unknown, scope: Scope): Jump {
    const entries = this.#entriesOf(value)
    if (entries.length === 0) return this.#nodes(action.otherwise, innerScope(scope))
    for (const entry of entries) {
      const inner = innerScope(scope)
      this.#bind(action, action.names.length === 2 ? entry : [entry[1]], inner)
      inner.variables.set('.', entry[1])
      if (this.#nodes(action.body, inner) === 'break') break
    }
    return null
  }

  #entriesOf(value: unknown): (readonly unknown[])[] {
    if (value === null || value === undefined) return []
    const size = isRecord(value) ? Object.keys(value).length : value
    if (typeof size !== 'number') return this.#fail('cannot iterate over its value')
    this.#charge('', Math.max(0, size))
    if (!isRecord(value)) return Array.from({ length: size }, (_, at) => [at, at])
    return Array.isArray(value) ? [...value.entries()] : sortedEntries(value)
  }

  #bind({ names, isAssignment }: TemplateAction, values: readonly unknown[], scope: Scope): void {
    for (const [at, name] of names.entries()) {
      const owner = isAssignment ? this.#scopeOf(name, scope) : scope
      owner.variables.set(name, values[at])
    }
  }

  #scopeOf(name: string, scope: Scope | null): Scope {
    if (scope === null) return this.#fail(`uses the undefined variable ${name}`)
    return scope.variables.has(name) ? scope : this.#scopeOf(name, scope.outer)
  }

  #value(expression: TemplateExpression, scope: Scope): unknown {
    this.#charge('')
    if (expression.kind === 'literal') return expression.value
    if (expression.kind === 'call') return this.#call(expression.name, expression.args, scope)
    // A name of the path costs a tenth of a step, and a path can have thousands.
    this.#charge('', expression.path.length / 10)
    const base =
      expression.kind === 'field'
        ? this.#value(expression.of, scope)
        : this.#scopeOf(expression.name, scope).variables.get(expression.name)
    if (base === root) return this.#input.resolve(expression.path, this.#source, this.#isCondition)
    // JSON omits a field with a zero value, which Go's typed objects would have.
    const missing = (): null =>
      this.#isCondition && typeof base === 'object' ? null : this.#fail()
    return expression.path.reduce(
      (value, name) => (isRecord(value) && Object.hasOwn(value, name) ? value[name] : missing()),
      base,
    )
  }

  #call(name: string, operands: readonly TemplateExpression[], scope: Scope): unknown {
    if (name === 'and' || name === 'or') {
      let value: unknown
      for (const operand of operands) {
        value = this.#value(operand, scope)
        if (isGoTrue(value) === (name === 'or')) break
      }
      return value
    }
    const args = operands.map((operand) => this.#charge(this.#value(operand, scope)))
    // `join` repeats its first argument between all others.
    if (name === 'join') for (const _ of args) this.#charge(args[0])
    if (escapers.includes(name)) for (const arg of args) this.#charge('', formatGoValue(arg).length)
    const result = this.#input.functions[name]?.call(...args)
    return this.#charge(result ?? this.#fail(`passes unsuitable arguments to ${name}`))
  }

  #write(text: string): null {
    this.#output += this.#charge(text)
    return null
  }

  #charge<Value>(value: Value, steps = 1): Value {
    const { budget } = this.#input
    budget.remaining -= steps * stepCost + (typeof value === 'string' ? value.length : 0)
    return budget.remaining < 0 ? this.#fail('takes too many steps or is too large') : value
  }

  #fail(reason?: string): never {
    throw new TemplateError(this.#source, reason)
  }
}

const newScope = (dot: unknown, depth: number): Scope => ({
  variables: new Map([
    ['.', dot],
    ['$', dot],
  ]),
  outer: null,
  depth,
})

const innerScope = (outer: Scope): Scope => ({
  variables: new Map(),
  outer,
  depth: outer.depth + 1,
})
