// Reads the PromQL of the alert rules and the Grafana dashboard in docs/monitoring.
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { parse } from 'yaml'

/** The path of the alert rules. */
export const alertRulesPath = join(import.meta.dirname, '../../docs/monitoring/alerts.yaml')
const dashboardPath = join(import.meta.dirname, '../../docs/monitoring/grafana-dashboard.json')

/** An expression, and the labels that its legend or annotations print. */
export interface MonitoringQuery {
  readonly title: string
  readonly expr: string
  readonly printedLabels: readonly string[]
}

interface AlertRulesFile {
  groups: { rules: { alert: string; expr: string; annotations: object }[] }[]
}

interface GrafanaDashboard {
  panels: { title: string; targets?: { expr: string; legendFormat?: string }[] }[]
  templating: { list: { name: string; type: string; query: string }[] }
}

const captures = (text: string, pattern: RegExp): string[] =>
  [...text.matchAll(pattern)].map(([, captured = '']) => captured)

/** Returns the queries of the alert rules. */
export function alertQueries(): MonitoringQuery[] {
  const { groups } = parse(readFileSync(alertRulesPath, 'utf8')) as AlertRulesFile
  return groups
    .flatMap(({ rules }) => rules)
    .map(({ alert, expr, annotations }) => ({
      title: alert,
      expr,
      printedLabels: captures(JSON.stringify(annotations), /\$labels\.(\w+)/g),
    }))
}

/** Returns the queries of the dashboard's panels and variables, with the variables filled in. */
export function dashboardQueries(): MonitoringQuery[] {
  const { panels, templating } = JSON.parse(readFileSync(dashboardPath, 'utf8')) as GrafanaDashboard
  const ofPanels = panels.flatMap(({ title, targets = [] }) =>
    targets.map(({ expr, legendFormat = '' }) => ({
      title,
      expr,
      printedLabels: captures(legendFormat, /\{\{(\w+)\}\}/g),
    })),
  )
  const ofVariables = templating.list
    .filter(({ type }) => type === 'query')
    .map(({ name, query }) => {
      const [, expr = '', label = ''] = /^label_values\((.*), (\w+)\)$/.exec(query) ?? []
      return { title: name, expr, printedLabels: [label] }
    })
  return [...ofPanels, ...ofVariables].map((query) => ({
    ...query,
    expr: query.expr.replaceAll('$__rate_interval', '5m').replaceAll(/\$(job|service)/g, '.*'),
  }))
}

/** Lists the metrics, labels and label values that the queries name and a scrape does not have. */
export function findUnknownNames(queries: readonly MonitoringQuery[], scrape: string): string[] {
  const lines = scrape.split('\n')
  return queries.flatMap(({ title, expr, printedLabels }) => {
    const problems: string[] = []
    const selectors = [...expr.matchAll(/\b([a-z]+_\w+)\b(?! ?\()(?:\{([^}]*)\})?/g)]
    const groupings = captures(expr, /\b(?:by|on) \(([^)]*)\)/g).flatMap((list) => list.split(', '))
    // Prometheus adds these two to every series.
    const known = new Set(['job', 'instance'])
    for (const [, metric = '', matchers = ''] of selectors) {
      if (groupings.includes(metric)) continue
      const series = lines.filter((line) => line.split(/[{ ]/, 1)[0] === metric).join('\n')
      if (series === '') problems.push(metric)
      for (const label of captures(series, /[{,](\w+)="/g)) known.add(label)
      for (const [, label, values = ''] of matchers.matchAll(/(\w+)[=!][=~]?"([^"]*)"/g)) {
        if (label === 'job') continue
        const needed = values.split('|').map((one) => `${label}="${one === '.*' ? '' : `${one}"`}`)
        problems.push(...needed.filter((pair) => !series.includes(pair)))
      }
    }
    if (selectors.length === 0) problems.push('any metric')
    problems.push(...[...groupings, ...printedLabels].filter((label) => !known.has(label)))
    return problems.map((problem) => `${title}: ${problem}`)
  })
}
