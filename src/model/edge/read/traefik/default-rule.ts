// Traefik's `defaultRule`: the template for the rule of a router whose labels give none.
import {
  isRecord,
  parseGoTemplate,
  templateBudget,
  TemplateError,
} from '../../../formats/go-template.ts'
import type { RouterDeclaration, RuleFields } from '../../declarations.ts'
import { parseRule, type RuleResult } from './rule.ts'

/**
 * The budget for rendering the default rule once. Every service renders the template, so it gets
 * only a few hundred steps.
 */
const maxCost = 32_000

const normalize = (name: unknown): string | null =>
  typeof name === 'string' ? (name.match(/[\p{L}\p{N}]+/gu) ?? []).join('-') : null

const trimPrefix = (prefix: unknown, text: unknown): string | null => {
  if (typeof prefix !== 'string' || typeof text !== 'string') return null
  return text.startsWith(prefix) ? text.slice(prefix.length) : text
}

/** sprig's `default`. The fields of a rule have only texts, and a missing label is empty. */
const withFallback = (fallback: unknown, value: unknown): unknown => value || fallback

/** sprig's `coalesce`: the first value that is not empty. */
const coalesce = (...values: unknown[]): unknown => values.find(Boolean) ?? ''

const functions = {
  coalesce: { call: coalesce },
  default: { arity: 2, call: withFallback },
  normalize: { arity: 1, call: normalize },
  trimPrefix: { arity: 2, call: trimPrefix },
}

function render(template: string, fields: RuleFields): { rule: string; parsed: RuleResult } {
  const resolve = (path: readonly string[], action: string): unknown => {
    if (path[0] !== undefined && !Object.hasOwn(fields, path[0])) throw new TemplateError(action)
    return path.reduce<unknown>(
      (value, key) => (isRecord(value) && Object.hasOwn(value, key) ? value[key] : null),
      fields,
    )
  }
  try {
    const parsed = parseGoTemplate(template, functions)
    const rule = parsed.render(resolve, undefined, templateBudget(maxCost)).trim()
    return { rule, parsed: parseRule(rule, { protocol: 'http', syntax: '' }) }
  } catch (error) {
    if (!(error instanceof TemplateError)) throw error
    return { rule: template, parsed: { kind: 'malformed', problem: error.message } }
  }
}

/** Returns the router with the rule that the template gives, unless it has a rule of its own. */
export function withDefaultRule(
  router: RouterDeclaration,
  template: string,
  fields: RuleFields,
): RouterDeclaration {
  if (!router.hasDefaultRule) return router
  const { rule, parsed } = render(template, fields)
  const priority = router.priority === router.rule.length ? rule.length : router.priority
  return parsed.kind === 'matcher'
    ? { ...router, rule, priority, matcher: parsed.matcher }
    : { ...router, rule, matcher: null, problem: `invalid default rule: ${parsed.problem}` }
}

/** Lists the labels that a template or a constraint may read. The nodes of the edge need them. */
export const labelsNamedBy = (template = ''): string[] =>
  [...template.matchAll(/\.Labels\.(\w+)|Label(?:s\s|(?:Regex)?\s*\()\s*["`]([^"`]+)["`]/g)].map(
    ([, field, key]) => field ?? key ?? '',
  )

/** @returns Why the template gives no rule even for a service with all its labels, or null. */
export function findDefaultRuleError(template: string): string | null {
  const Labels = Object.fromEntries(labelsNamedBy(template).map((label) => [label, 'a']))
  const { parsed } = render(template, { Name: 'a', ContainerName: 'a', Labels })
  return parsed.kind === 'matcher' ? null : parsed.problem
}
