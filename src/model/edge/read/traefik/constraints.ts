// The `constraints` of Traefik's Docker provider, such as Label(`zone`, `public`).
import { RE2JS } from 're2js'
import type { Matcher } from '../../route-model.ts'
import { RuleError } from './matchers.ts'
import { findPatternError } from './options.ts'
import { parseExpression } from './rule.ts'

type Labels = Readonly<Record<string, string>>

/** Returns a test for the labels of a container, or what is wrong with the expression. */
export function parseConstraints(text: string): ((labels: Labels) => boolean) | string {
  if (text.trim() === '') return () => true
  const parsed = parseExpression(text, buildCondition)
  return parsed.kind === 'matcher' ? compile(parsed.matcher) : parsed.problem
}

/**
 * Builds the matcher for a call of `Label` or `LabelRegex`. It reuses the form of a condition on a
 * header.
 */
function buildCondition(call: string, values: readonly string[]): Matcher {
  const [name, value] = values
  const hasTwoValues = name !== undefined && value !== undefined && values.length === 2
  if (!hasTwoValues || !/^Label(?:Regex)?$/.test(call)) {
    throw new RuleError('only Label(`NAME`, `VALUE`) and LabelRegex(`NAME`, `PATTERN`) are known')
  }
  if (call === 'Label') return { kind: 'header', name, value }
  const problem = findPatternError(value)
  if (problem !== null) throw new RuleError(problem)
  return { kind: 'header-regexp', name, pattern: value }
}

/**
 * Turns a parsed constraint into a test of labels. As in Traefik, case counts, a pattern is not
 * anchored, and a missing label is empty.
 */
function compile(matcher: Matcher): (labels: Labels) => boolean {
  if ('operands' in matcher) {
    const operands = matcher.operands.map(compile)
    return (labels) => operands[matcher.kind === 'or' ? 'some' : 'every']((test) => test(labels))
  }
  if (matcher.kind === 'not') {
    const operand = compile(matcher.operand)
    return (labels) => !operand(labels)
  }
  if (matcher.kind === 'header') return (labels) => (labels[matcher.name] ?? '') === matcher.value
  if (matcher.kind !== 'header-regexp') return () => false
  const pattern = RE2JS.compile(matcher.pattern)
  return (labels) => pattern.test(labels[matcher.name] ?? '')
}
