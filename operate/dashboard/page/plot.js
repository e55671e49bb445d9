"use strict";
// Draws the series of a panel as an SVG line chart, without a charting library.

const SVG = "http://www.w3.org/2000/svg";

// svgElement creates an SVG element.
function svgElement(name, attributes, text) {
  const element = document.createElementNS(SVG, name);
  for (const [key, value] of Object.entries(attributes || {})) element.setAttribute(key, value);
  if (text !== undefined) element.textContent = text;
  return element;
}

// htmlElement creates an HTML element.
function htmlElement(name, className, ...children) {
  const element = document.createElement(name);
  if (className) element.className = className;
  element.append(...children);
  return element;
}

// formatValue formats a value with its unit, briefly enough for an axis label.
function formatValue(value, unit) {
  if (value === null || value === undefined) return "–";
  const steps = unit === "bytes" || unit === "bytes per second"
    ? [[2 ** 40, " TiB"], [2 ** 30, " GiB"], [2 ** 20, " MiB"], [2 ** 10, " KiB"], [1, " B"]]
    : [[1e9, " G"], [1e6, " M"], [1e4, " k"], [1, ""]];
  let text;
  if (unit === "seconds") {
    text = value < 1 ? formatDigits(value * 1000) + " ms" : formatDigits(value) + " s";
  } else {
    let [size, name] = steps.find(([size]) => Math.abs(value) >= size) || [1, ""];
    if (size === 1e4) size = 1e3; // Thousands are only abbreviated from 10,000 upwards.
    text = formatDigits(value / size) + name;
  }
  return unit === "per second" || unit === "bytes per second" ? text + "/s" : text;
}

// formatDigits rounds a value to about three significant digits.
function formatDigits(value) {
  if (value === 0) return "0";
  const places = Math.abs(value) >= 100 ? 0 : Math.abs(value) >= 10 ? 1 : 2;
  return String(Number(value.toFixed(places)));
}

// axisLimit returns the smallest round number in the given unit that is not less than value.
function axisLimit(value, unit) {
  if (!(value > 0)) return 1;
  if (unit.startsWith("bytes") && value >= 1024) {
    const size = 1024 ** Math.floor(Math.log2(value) / 10);
    return axisLimit(value / size, "") * size;
  }
  const power = 10 ** Math.floor(Math.log10(value));
  return [1, 1.5, 2, 3, 4, 5, 6, 8, 10].map(step => step * power).find(round => round >= value * 0.999);
}

function formatTime(seconds, withWeekday) {
  const options = { hour: "2-digit", minute: "2-digit", hourCycle: "h23" }; // 24-hour time, as in the logs
  if (withWeekday) options.weekday = "short";
  return new Date(seconds * 1000).toLocaleTimeString([], options);
}

// drawPlot draws a plot into its panel element. grid contains the start time, step and number of the points.
function drawPlot(panel, definition, plot, grid) {
  const svg = panel.querySelector("svg");
  const legend = panel.querySelector("ul");
  panel.querySelector(".error").textContent = plot.error || "";

  const box = svg.getBoundingClientRect();
  const width = box.width || 400;
  const height = box.height || 170;
  const margin = { left: 66, right: 8, top: 8, bottom: 20 };
  const innerWidth = width - margin.left - margin.right;
  const innerHeight = height - margin.top - margin.bottom;

  let maxValue = 0;
  for (const line of plot.series) {
    for (const value of line.values) {
      if (value > maxValue) maxValue = value;
    }
  }
  const unit = definition.unit;
  const limit = axisLimit(maxValue, unit);
  const x = index => margin.left + innerWidth * index / Math.max(1, grid.count - 1);
  const y = value => margin.top + innerHeight * (1 - value / limit);
  svg.setAttribute("viewBox", `0 0 ${width} ${height}`);
  svg.replaceChildren();

  // Draw the value axis.
  for (const value of [0, limit / 2, limit]) {
    svg.append(svgElement("line",
      { class: "axis", x1: margin.left, x2: width - margin.right, y1: y(value), y2: y(value) }));
    if (unit === "count" && !Number.isInteger(value)) continue; // A count cannot be fractional.
    svg.append(svgElement("text",
      { x: margin.left - 6, y: y(value) + 4, "text-anchor": "end" }, formatValue(value, unit)));
  }

  // Draw the time axis.
  const withWeekday = grid.count * grid.step > 20 * 3600;
  for (const [fraction, anchor] of [[0, "start"], [0.5, "middle"], [1, "end"]]) {
    const index = Math.round((grid.count - 1) * fraction);
    const label = formatTime(grid.from + index * grid.step, withWeekday);
    svg.append(svgElement("text", { x: x(index), y: height - 5, "text-anchor": anchor }, label));
  }

  // Draw the series. A missing value interrupts the line, and an isolated point becomes a short dash.
  plot.series.forEach((line, i) => {
    let path = "";
    let command = "M";
    line.values.forEach((value, index) => {
      if (value === null) {
        command = "M";
        return;
      }
      const next = line.values[index + 1];
      const isolated = command === "M" && (next === null || next === undefined);
      path += `${command}${x(index).toFixed(1)} ${y(value).toFixed(1)}` + (isolated ? "h1" : "");
      command = "L";
    });
    svg.append(svgElement("path", { class: `series c${i % 7}`, d: path }));
  });

  // showLegend shows the values at the given point, or the latest values if index is null.
  const showLegend = index => {
    legend.replaceChildren(...plot.series.map((line, i) => {
      const value = index === null ? line.values.findLast(value => value !== null) : line.values[index];
      return htmlElement("li", `c${i % 7}`,
        htmlElement("i"), htmlElement("span", "", line.name + " "), htmlElement("b", "", formatValue(value, unit)));
    }));
  };
  showLegend(null);
  svg.onpointermove = event => {
    const offset = event.clientX - svg.getBoundingClientRect().left - margin.left;
    const index = Math.round(offset / innerWidth * (grid.count - 1));
    if (index < 0 || index >= grid.count) return svg.onpointerleave();
    svg.querySelector(".cursor")?.remove();
    const bottom = margin.top + innerHeight;
    svg.append(svgElement("line", { class: "cursor", x1: x(index), x2: x(index), y1: margin.top, y2: bottom }));
    showLegend(index);
  };
  svg.onpointerleave = () => {
    svg.querySelector(".cursor")?.remove();
    showLegend(null);
  };
}
