// SPDX-License-Identifier: Apache-2.0

package bench

import (
	"bytes"
	"encoding/xml"
	"errors"
	"fmt"
	"image/color"
	"math"
	"regexp"
	"slices"
	"strings"
	"testing"

	"gonum.org/v1/plot"
	"gonum.org/v1/plot/font"
	"gonum.org/v1/plot/plotter"
	"gonum.org/v1/plot/vg"
	"gonum.org/v1/plot/vg/draw"
	"gonum.org/v1/plot/vg/vgsvg"
)

// curve is a system's calls per second against the percentage of reads.
type curve struct {
	name   string
	points plotter.XYs
}

func (c *curve) add(reads, rate float64) { c.points = append(c.points, plotter.XY{X: reads, Y: rate}) }

// curveStyles differ in dashes and marks too, for readers who cannot tell the colors apart.
var curveStyles = []struct {
	color  color.RGBA
	dashes []vg.Length
	mark   draw.GlyphDrawer
}{
	{color.RGBA{0x00, 0x00, 0x00, 0xff}, []vg.Length{12, 3}, draw.RingGlyph{}},
	{color.RGBA{0x00, 0x72, 0xb2, 0xff}, nil, draw.CircleGlyph{}},
	{color.RGBA{0x00, 0x9e, 0x73, 0xff}, []vg.Length{5, 3}, draw.BoxGlyph{}},
	{color.RGBA{0xd5, 0x5e, 0x00, 0xff}, []vg.Length{7, 2, 1.5, 2}, draw.PyramidGlyph{}},
	{color.RGBA{0x88, 0x44, 0x99, 0xff}, []vg.Length{1.5, 2}, draw.CrossGlyph{}},
}

// drawChart returns the curves as SVG, on a white background. The vertical axis
// is logarithmic, because members read far faster than any client.
func drawChart(curves []curve) ([]byte, error) {
	const margin, legendRow, legendColumn, legendColumns, labelWidth = 10, 16, 150, 3, 18
	sans := font.Font{Typeface: "Liberation", Variant: "Sans", Size: 10}
	canvas := vgsvg.New(480, 310)
	page := draw.New(canvas)
	page.SetColor(color.White)
	page.Fill(page.Rectangle.Path())
	page = draw.Crop(page, margin, -margin, margin, -margin)

	p, grid := plot.New(), plotter.NewGrid()
	grid.Vertical.Color, grid.Horizontal.Color = nil, color.Gray{0xbb}
	p.Add(grid)
	for i, c := range curves {
		line, marks, err := plotter.NewLinePoints(c.points)
		if err != nil {
			return nil, err
		}
		style := curveStyles[i%len(curveStyles)]
		line.LineStyle = draw.LineStyle{Color: style.color, Width: 1.5, Dashes: style.dashes}
		marks.GlyphStyle = draw.GlyphStyle{Color: style.color, Radius: 3.5, Shape: style.mark}
		p.Add(line, marks)

		legend := plot.NewLegend() // above the plot, where no line crosses it
		legend.Top, legend.Left, legend.ThumbnailWidth, legend.TextStyle.Font = true, true, 36, sans
		legend.XOffs, legend.YOffs = vg.Length(i%legendColumns*legendColumn), -vg.Length(i/legendColumns*legendRow)
		legend.Add(c.name, line, marks)
		legend.Draw(page)
	}
	if p.Y.Min <= 0 || p.Y.Min > p.Y.Max {
		return nil, errors.New("the chart needs at least one point, and only rates above zero")
	}
	p.X.Label.Text, p.X.Min, p.X.Max = "share of reads, %", 0, 100
	p.X.Tick.Marker = percentTicks()
	p.Y.Scale = plot.LogScale{}
	ticks := logTicks(p.Y.Min, p.Y.Max)
	p.Y.Tick.Marker, p.Y.Min, p.Y.Max = ticks, ticks[0].Value, ticks[len(ticks)-1].Value
	for _, axis := range []*plot.Axis{&p.X, &p.Y} {
		axis.Padding, axis.Label.Padding = 0, 5
		axis.Tick.Label.Font, axis.Label.TextStyle.Font = sans, sans
	}
	p.Y.Tick.LineStyle = grid.Horizontal
	page = draw.Crop(page, 0, 0, 0, -2.5*legendRow)
	p.Draw(draw.Crop(page, labelWidth, 0, 0, 0))

	// The vertical label is drawn separately. Package plot would reserve room
	// for it around the arithmetic middle of the axis, which is near the top of
	// a logarithmic axis, and so would leave a wide gap above the plot.
	label, area := p.Y.Label.TextStyle, p.DataCanvas(page)
	label.Rotation, label.YAlign = math.Pi/2, draw.YTop
	page.FillText(label, vg.Point{X: page.Min.X, Y: area.Center().Y}, "calls a second (1 KiB, 64 callers), log scale")

	var svg bytes.Buffer
	_, err := canvas.WriteTo(&svg)
	// Few readers have that font, and Arial has the same widths.
	return bytes.ReplaceAll(svg.Bytes(), []byte("Liberation Sans"), []byte("Liberation Sans,Arial,sans-serif")), err
}

// percentTicks returns a tick for every ten percent.
func percentTicks() (ticks plot.ConstantTicks) {
	for at := 0.0; at <= 100; at += 10 {
		ticks = append(ticks, plot.Tick{Value: at, Label: rounded(at, 3)})
	}
	return ticks
}

// logTicks returns ticks at 1 and 3 times the powers of ten. The first tick is
// at or below low, which must be positive, and the last tick is above high.
func logTicks(low, high float64) (ticks plot.ConstantTicks) {
	for power := math.Pow(10, math.Floor(math.Log10(low))); ; power *= 10 {
		for _, at := range []float64{power, 3 * power} {
			if at <= low {
				ticks = nil
			}
			ticks = append(ticks, plot.Tick{Value: at, Label: rounded(at, 3)})
			if at > high {
				return ticks
			}
		}
	}
}

func TestChart(t *testing.T) {
	curves := []curve{{name: "zk"}, {name: "zk's clients"}, {name: "ZooKeeper"}}
	for i, rates := range [][]float64{{20e3, 40e3, 200e3, 3e6}, {12e3, 20e3, 50e3, 80e3}, {7e3, 10e3, 20e3, 30e3}} {
		for k, rate := range rates {
			curves[i].add(float64(shareWorkloads[k].reads), rate)
		}
	}
	svg, err := drawChart(curves)
	if err != nil {
		t.Fatal(err)
	}
	var chart struct {
		Texts  []string `xml:"g>text"`
		Turned string   `xml:"g>g>text"`
		Paths  []struct {
			Outline string `xml:"d,attr"`
			Style   string `xml:"style,attr"`
		} `xml:"g>path"`
	}
	if err := xml.Unmarshal(svg, &chart); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{
		"zk|zk's clients|ZooKeeper|",
		"|share of reads, %|0|10|", "|100|3,000|10,000|30,000|", "|3,000,000|10,000,000",
	} {
		if got := strings.Join(chart.Texts, "|"); !strings.Contains(got, want) {
			t.Errorf("got the texts %q, want them to have %q", got, want)
		}
	}
	if !strings.HasPrefix(chart.Turned, "calls a second") {
		t.Errorf("the vertical axis has the label %q, want calls a second", chart.Turned)
	}
	if first := chart.Paths[0]; first.Outline != "M0,0L480,0L480,310L0,310Z" || first.Style != "fill:#FFFFFF" {
		t.Errorf("the first shape is %v, want a white background", first)
	}
	var dashes []string
	var grid plotter.XYs // the ends of the grid lines, which span the plot
	var lines []plotter.XYs
	for _, path := range chart.Paths {
		switch points := pointsOf(t, path.Outline); {
		case strings.Contains(path.Style, "stroke:#BBBBBB") && len(points) == 2 && points[1].X-points[0].X > 100:
			grid = append(grid, points...)
		case strings.Contains(path.Style, "stroke-width:1.5") && len(points) > 2: // not a line of the legend
			lines = append(lines, points)
			dashes = append(dashes, regexp.MustCompile("dasharray:[^;]*").FindString(path.Style))
		}
	}
	if len(lines) != len(curves) {
		t.Fatalf("got %d lines, want %d", len(lines), len(curves))
	}
	left, right, bottom, top := plotter.XYRange(grid)
	for i, c := range curves {
		if len(lines[i]) != len(c.points) {
			t.Fatalf("%s: got a line through %v, want %d points", c.name, lines[i], len(c.points))
		}
		for k, point := range c.points {
			// The position within the plot, as a share of its width and height.
			x, y := (lines[i][k].X-left)/(right-left), (lines[i][k].Y-bottom)/(top-bottom)
			wantX, wantY := point.X/100, math.Log(point.Y/3e3)/math.Log(10e6/3e3)
			if !(math.Abs(x-wantX) < 0.001 && math.Abs(y-wantY) < 0.001 && y >= 0 && y <= 1) {
				t.Errorf("%s: got %v at (%.3f, %.3f), want it inside the plot at (%.3f, %.3f)", c.name, point, x, y, wantX, wantY)
			}
		}
	}
	if slices.Sort(dashes); len(slices.Compact(slices.Clone(dashes))) != len(curves) {
		t.Errorf("got lines with the dashes %q, want %d that differ", dashes, len(curves))
	}
	if len(svg) > 30_000 {
		t.Errorf("got %d bytes, want at most 30,000", len(svg))
	}
}

// pointsOf returns the points that an SVG path moves to or draws straight lines to.
func pointsOf(t *testing.T, outline string) (points plotter.XYs) {
	t.Helper()
	for _, match := range regexp.MustCompile(`[ML]([^A-Z]+)`).FindAllStringSubmatch(outline, -1) {
		var p plotter.XY
		if _, err := fmt.Sscanf(match[1], "%g,%g", &p.X, &p.Y); err != nil {
			t.Fatalf("the path %q: %v", outline, err)
		}
		points = append(points, p)
	}
	return points
}

func TestChartRejectsWhatALogarithmicAxisCannotShow(t *testing.T) {
	for name, points := range map[string]plotter.XYs{"no points": nil, "a rate of zero": {{X: 0, Y: 0}, {X: 100, Y: 10}}} {
		if _, err := drawChart([]curve{{"zk", points}}); err == nil {
			t.Errorf("%s: got no error, want one", name)
		}
	}
}
