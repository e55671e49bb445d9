"use strict";
// The page: asks the server every few seconds, and shows what it answers.

const every = 5000, byId = id => document.getElementById(id);
let dashboards = [], current = "overview", problems = 0, firing = [], trouble = {};

async function ask(path) {
  const response = await fetch("api/" + path);
  if (!response.ok) throw new Error((await response.text()).trim());
  return response.json();
}

// summary says in a sentence how the stack is.
function summary() {
  const element = byId("summary"), errors = Object.values(trouble).filter(Boolean);
  const critical = firing.filter(alert => alert.severity === "critical").length;
  const parts = [];
  if (firing.length) parts.push(`${firing.length} ${firing.length === 1 ? "alert fires" : "alerts fire"}` +
    (critical ? `, ${critical} critical` : ""));
  if (problems) parts.push(`${problems} ${problems === 1 ? "thing is" : "things are"} wrong`);
  parts.push(...errors);
  const asked = "alerts" in trouble && "cluster" in trouble; // each has answered or failed
  element.textContent = parts.join("; ") || (asked ? "Nothing is wrong, and no alert fires." : "Loading…");
  element.className = parts.length ? "bad" : asked ? "good" : "";
  document.title = (firing.length ? `(${firing.length}) ` : "") + "Warren " + byId("stack").textContent;
}

// showNow shows the numbers that tell at a glance whether clients are served. What was read longer ago than half a
// minute is not shown.
function showNow(plots) {
  const latest = line => line.values.slice(-6).findLast(value => value !== null) ?? null;
  const of = (title, name) => {
    const values = (plots.find(plot => plot.title === title)?.series || [])
      .filter(line => !name || line.name === name).map(latest).filter(value => value !== null);
    return values.length ? values.reduce((sum, value) => sum + value, 0) : null;
  };
  const published = of("Messages", "published"), confirmed = of("Messages", "confirmed");
  const expected = of("Messages", "to be confirmed"); // publishers need not ask for it
  byId("now").replaceChildren(...[
    ["confirmed", number(confirmed, "per second"), expected > 0 && !confirmed],
    ["published", number(published, "per second")],
    ["ready in queues", number(of("Messages in queues", "ready"), "count")],
    ["unacknowledged", number(of("Messages in queues", "unacknowledged"), "count")],
    ["connections", number(of("Connections"), "count")],
  ].map(([name, text, bad]) => tag("div", bad ? "bad" : "", tag("b", "", text), tag("span", "", name))));
}

function showAlerts(alerts) {
  firing = alerts.filter(alert => alert.state === "firing");
  const open = new Set([...document.querySelectorAll("#alerts details[open]")].map(element => element.dataset.key));
  byId("alerts").replaceChildren(...alerts.map(alert => {
    const key = alert.name + JSON.stringify(alert.labels), details = tag("details");
    details.dataset.key = key;
    details.open = open.has(key);
    const seconds = Math.max(0, Math.round((Date.now() - new Date(alert.since)) / 1000));
    const age = seconds < 120 ? seconds + " s" : Math.round(seconds / 60) + " min";
    details.append(
      tag("summary", "", tag("b", "", alert.name), alert.summary + " ",
        tag("span", "tag", alert.state === "firing" ? `${alert.severity}, for ${age}` : `pending for ${age}`)),
      tag("p", "", alert.means), tag("pre", "", (alert.fix || []).join("\n")));
    return tag("div", `alert ${alert.severity} ${alert.state}`, details);
  }));
}

function showTabs() {
  byId("tabs").replaceChildren(...dashboards.map(dashboard => {
    const button = tag("button", "", dashboard.title);
    button.type = "button";
    button.setAttribute("aria-pressed", dashboard.name === current);
    button.onclick = () => { location.hash = dashboard.name; };
    return button;
  }));
  const panels = dashboards.find(dashboard => dashboard.name === current).panels;
  byId("plots").replaceChildren(...panels.map(panel => tag("article", "panel",
    tag("h2", "", panel.title), tag("p", "", panel.help), shape("svg", { role: "img", "aria-label": panel.title }),
    tag("ul", "legend"), tag("div", "error"))));
}

async function showPlots() {
  const query = () => `series?dashboard=${current}&minutes=${byId("range").value}`;
  const wanted = query(), answer = await ask(wanted);
  if (wanted !== query()) return; // another choice was made meanwhile
  const panels = dashboards.find(dashboard => dashboard.name === current).panels;
  [...byId("plots").children].forEach((element, i) => drawPlot(element, panels[i], answer.plots[i], answer));
}

// part does one part of an update; what fails is said, and the others go on.
async function part(name, work) {
  try {
    await work();
    trouble[name] = "";
  } catch (error) {
    trouble[name] = `${name}: ${error.message}`;
  }
  summary();
}

function choose() {
  const wanted = location.hash.slice(1);
  current = dashboards.some(dashboard => dashboard.name === wanted) ? wanted : dashboards[0].name;
  showTabs();
  part("plots", showPlots);
}

// repeat does a part again and again. Each has its own pace, so that one which waits for a host holds up no other.
async function repeat(name, work) {
  if (!document.hidden) await part(name, work);
  setTimeout(repeat, every, name, work);
}

part("page", async () => {
  const answer = await ask("dashboards");
  dashboards = answer.dashboards;
  byId("stack").textContent = answer.stack;
  addEventListener("hashchange", choose);
  byId("range").onchange = () => part("plots", showPlots);
  choose();
  repeat("alerts", async () => showAlerts(await ask("alerts")));
  repeat("cluster", async () => {
    const picture = await ask("picture");
    problems = picture.problems.length;
    showPicture(picture);
  });
  repeat("numbers", async () => showNow((await ask("series?dashboard=overview&minutes=5")).plots));
  setTimeout(repeat, every, "plots", showPlots);
});
