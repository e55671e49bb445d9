"use strict";
// The main script of the page. It polls the server every few seconds and renders the responses.

const REFRESH_INTERVAL_MS = 5000;

let dashboards = [];
let currentDashboard = "overview";
let problemCount = 0;
let firingAlerts = [];
// sectionErrors maps the name of a section to the error of its last update, or to "" after a success.
const sectionErrors = {};

function byId(id) {
  return document.getElementById(id);
}

async function fetchJSON(path) {
  const response = await fetch("api/" + path);
  if (!response.ok) throw new Error((await response.text()).trim());
  return response.json();
}

// showSummary describes the health of the stack in one sentence.
function showSummary() {
  const parts = [];
  if (firingAlerts.length) {
    const critical = firingAlerts.filter(alert => alert.severity === "critical").length;
    const firing = `${firingAlerts.length} ${firingAlerts.length === 1 ? "alert is" : "alerts are"} firing`;
    parts.push(critical ? `${firing}, ${critical} critical` : firing);
  }
  if (problemCount) parts.push(`${problemCount} ${problemCount === 1 ? "problem" : "problems"}`);
  parts.push(...Object.values(sectionErrors).filter(Boolean));

  // Do not report the stack as healthy before both the alerts and the cluster have been loaded.
  const loaded = "alerts" in sectionErrors && "cluster" in sectionErrors;
  const element = byId("summary");
  if (parts.length) {
    element.textContent = parts.join("; ");
    element.className = "bad";
  } else if (loaded) {
    element.textContent = "Nothing is wrong, and no alerts are firing.";
    element.className = "good";
  } else {
    element.textContent = "Loading…";
    element.className = "";
  }
  const badge = firingAlerts.length ? `(${firingAlerts.length}) ` : "";
  document.title = badge + "Warren " + byId("stack").textContent;
}

// showKeyNumbers shows the numbers that indicate at a glance whether clients are being served. It ignores
// samples that are more than 30 seconds (six steps) old.
function showKeyNumbers(plots) {
  const latest = line => line.values.slice(-6).findLast(value => value !== null) ?? null;
  const total = (title, name) => {
    const values = (plots.find(plot => plot.title === title)?.series || [])
      .filter(line => !name || line.name === name).map(latest).filter(value => value !== null);
    return values.length ? values.reduce((sum, value) => sum + value, 0) : null;
  };
  const published = total("Messages", "published");
  const confirmed = total("Messages", "confirmed");
  const expected = total("Messages", "needing a confirm"); // Publishers do not have to use confirms.
  byId("now").replaceChildren(...[
    ["confirmed", formatValue(confirmed, "per second"), expected > 0 && !confirmed],
    ["published", formatValue(published, "per second")],
    ["ready in queues", formatValue(total("Messages in queues", "ready"), "count")],
    ["unacknowledged", formatValue(total("Messages in queues", "unacknowledged"), "count")],
    ["connections", formatValue(total("Connections"), "count")],
  ].map(([name, text, bad]) =>
    htmlElement("div", bad ? "bad" : "", htmlElement("b", "", text), htmlElement("span", "", name))));
}

function showAlerts(alerts) {
  firingAlerts = alerts.filter(alert => alert.state === "firing");
  const open = new Set([...document.querySelectorAll("#alerts details[open]")].map(element => element.dataset.key));
  byId("alerts").replaceChildren(...alerts.map(alert => {
    const key = alert.name + JSON.stringify(alert.labels);
    const details = htmlElement("details");
    details.dataset.key = key;
    details.open = open.has(key);
    const seconds = Math.max(0, Math.round((Date.now() - new Date(alert.since)) / 1000));
    const age = seconds < 120 ? seconds + " s" : Math.round(seconds / 60) + " min";
    details.append(
      htmlElement("summary", "", htmlElement("b", "", alert.name), alert.summary + " ",
        htmlElement("span", "tag", alert.state === "firing" ? `${alert.severity}, for ${age}` : `pending for ${age}`)),
      htmlElement("p", "", alert.description), htmlElement("pre", "", (alert.fix || []).join("\n")));
    return htmlElement("div", `alert ${alert.severity} ${alert.state}`, details);
  }));
}

function showTabs() {
  byId("tabs").replaceChildren(...dashboards.map(dashboard => {
    const button = htmlElement("button", "", dashboard.title);
    button.type = "button";
    button.setAttribute("aria-pressed", dashboard.name === currentDashboard);
    button.onclick = () => { location.hash = dashboard.name; };
    return button;
  }));
  const panels = dashboards.find(dashboard => dashboard.name === currentDashboard).panels;
  byId("plots").replaceChildren(...panels.map(panel => htmlElement("article", "panel",
    htmlElement("h2", "", panel.title), htmlElement("p", "", panel.help),
    svgElement("svg", { role: "img", "aria-label": panel.title }),
    htmlElement("ul", "legend"), htmlElement("div", "error"))));
}

async function showPlots() {
  const currentQuery = () => `series?dashboard=${currentDashboard}&minutes=${byId("range").value}`;
  const query = currentQuery();
  const response = await fetchJSON(query);
  if (query !== currentQuery()) return; // The user selected another dashboard or range in the meantime.
  const panels = dashboards.find(dashboard => dashboard.name === currentDashboard).panels;
  [...byId("plots").children].forEach((element, i) => drawPlot(element, panels[i], response.plots[i], response));
}

// updateSection runs the update of one section. A failure is shown in the summary, and does not affect the
// other sections.
async function updateSection(name, update) {
  try {
    await update();
    sectionErrors[name] = "";
  } catch (error) {
    sectionErrors[name] = `${name}: ${error.message}`;
  }
  showSummary();
}

// selectDashboard switches to the dashboard that the URL fragment names.
function selectDashboard() {
  const name = location.hash.slice(1);
  currentDashboard = dashboards.some(dashboard => dashboard.name === name) ? name : dashboards[0].name;
  showTabs();
  updateSection("plots", showPlots);
}

// poll updates a section repeatedly. Each section has its own timer, so a section that is waiting for an
// unresponsive host does not delay the others.
async function poll(name, update) {
  if (!document.hidden) await updateSection(name, update);
  setTimeout(poll, REFRESH_INTERVAL_MS, name, update);
}

updateSection("page", async () => {
  const response = await fetchJSON("dashboards");
  dashboards = response.dashboards;
  byId("stack").textContent = response.stack;
  addEventListener("hashchange", selectDashboard);
  byId("range").onchange = () => updateSection("plots", showPlots);
  selectDashboard();

  poll("alerts", async () => showAlerts(await fetchJSON("alerts")));
  poll("cluster", async () => {
    const diagram = await fetchJSON("diagram");
    problemCount = diagram.problems.length;
    showDiagram(diagram);
  });
  poll("numbers", async () => showKeyNumbers((await fetchJSON("series?dashboard=overview&minutes=5")).plots));
  setTimeout(poll, REFRESH_INTERVAL_MS, "plots", showPlots);
});
