"use strict";
// Draws the diagram of the cluster: the hosts, their load balancers and nodes, and the connections between them.

// showDiagram renders the diagram, followed by the list of problems.
function showDiagram(diagram) {
  const { nodes, balancers, problems } = diagram;
  const boxes = new Map(); // The element of each node and load balancer.
  const box = (item, name, ...content) => {
    const element = htmlElement("div", "box " + (item.healthy ? "good" : "bad"), htmlElement("b", "", name), ...content);
    boxes.set(item, element);
    return element;
  };
  const balancerBox = balancer => {
    const name = balancer.name.replace("-" + balancer.host, ""); // The surrounding section names the host.
    const state = balancer.healthy ? `${balancer.servers.length} of ${nodes.length} nodes` : balancer.state;
    return box(balancer, name, htmlElement("span", "", state));
  };
  const nodeBox = node => {
    const load = node.healthy ? [`leaders: ${node.leaders}`, `connections: ${node.connections}`] : [];
    const memory = htmlElement("div", "memory", htmlElement("i"));
    memory.title = `memory: ${Math.round(node.memory * 100)}% of its limit`;
    memory.firstChild.style.width = Math.min(1, node.memory) * 100 + "%";
    return box(node, node.name, ...[node.state, ...load].map(text => htmlElement("span", "", text)), memory);
  };
  const hostSection = host => htmlElement("section", host ? "host" : "",
    htmlElement("h2", "", host || ""),
    htmlElement("div", "balancers", ...balancers.filter(balancer => balancer.host === host).map(balancerBox)),
    htmlElement("div", "nodes", ...nodes.filter(node => node.host === host).map(nodeBox)));

  const hosts = [...new Set([...nodes, ...balancers].map(item => item.host))];
  const map = htmlElement("div", "", svgElement("svg", { "aria-hidden": "true" }), ...hosts.map(hostSection));
  byId("diagram").replaceChildren(map, ...(problems.length ? [problemList(problems)] : []));

  const arrange = () => drawConnections(map, diagram, boxes);
  arrange();
  onresize = arrange;
}

// problemList returns a list of the problems that is at most nine lines long.
function problemList(problems) {
  const limit = problems.length > 9 ? 8 : 9;
  const list = htmlElement("ul", "", ...problems.slice(0, limit).map(text => htmlElement("li", "", text)));
  if (problems.length > limit) {
    list.append(htmlElement("li", "", `and ${problems.length - limit} more (see warren status)`));
  }
  return list;
}

// drawConnections chooses the layout of the boxes, and draws the lines between them. The load balancers are
// placed above the nodes, or to their left if the screen is too narrow.
function drawConnections(map, { nodes, balancers }, boxes) {
  map.className = "map across";
  const vertical = map.scrollWidth > map.clientWidth;
  const origin = map.getBoundingClientRect();
  if (vertical) map.className = "map down";

  // anchor returns the middle of a box's near side (top or left) or far side (bottom or right). A point is
  // [position along the row or column of nodes, position across it].
  const anchor = (item, farSide) => {
    const { left, right, top, bottom } = boxes.get(item).getBoundingClientRect();
    if (vertical) return [(top + bottom) / 2 - origin.top, (farSide ? right : left) - origin.left];
    return [(left + right) / 2 - origin.left, (farSide ? bottom : top) - origin.top];
  };
  const curve = (className, good, ...points) => {
    const [start, ...rest] = points.map(([along, across]) => (vertical ? [across, along] : [along, across]).join(" "));
    return svgElement("path", { class: className + (good ? "" : " bad"), d: `M${start} C${rest.join(" ")}` });
  };

  const lines = [];
  for (const balancer of balancers) {
    for (const node of nodes) {
      const from = anchor(balancer, true);
      const to = anchor(node, false);
      const middle = (from[1] + to[1]) / 2;
      const good = balancer.healthy && balancer.servers.includes(node.name);
      lines.push(curve("route", good, from, [from[0], middle], [to[0], middle], to));
    }
  }
  const sortedNodes = nodes.toSorted((a, b) => anchor(a)[0] - anchor(b)[0]);
  sortedNodes.forEach((node, i) => sortedNodes.slice(i + 1).forEach((peer, j) => {
    const from = anchor(node, true);
    const to = anchor(peer, true);
    const depth = 12 + 36 * (j + 1) / (nodes.length - 1); // Lines between distant nodes bend further out.
    const good = node.peers.includes(peer.name) && peer.peers.includes(node.name);
    lines.push(curve("peer", good, from, [from[0], from[1] + depth], [to[0], to[1] + depth], to));
  }));
  map.firstChild.replaceChildren(...lines);
}
